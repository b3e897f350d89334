package node

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/localcluster/internal/cluster"
)

func TestExecKeepsTheFlagsOfItsCommand(t *testing.T) {
	o, err := Parse(strings.Fields("exec node-12 --dir /d -- ls --dir -l"), io.Discard)
	if err != nil || o.Port != 12 || o.Dir != "/d" || !slices.Equal(o.Command, []string{"ls", "--dir", "-l"}) {
		t.Errorf("got %+v, %v", o, err)
	}
}

func TestAWrongCommandLineSaysWhatToWrite(t *testing.T) {
	for line, want := range map[string]string{
		"":                                "ACTION is one of",
		"reboot node-1 --dir /d":          "ACTION is one of",
		"freeze n1 --dir /d":              "write node-1 to node-200",
		"freeze node-01 --dir /d":         "write node-1 to node-200",
		"freeze node-201 --dir /d":        "write node-1 to node-200",
		"freeze node-1":                   "--dir is missing",
		"freeze node-1 node-2 --dir /d":   "no other action takes one",
		"exec node-1 --dir /d":            "exec needs a command",
		"boot node-1 --dir /d":            "run make bin/debian",
		"boot node-1 --dir /d --root /no": "run make bin/debian",
		"boot node-1 --dir /d --disk=1":   "--help lists the flags",
	} {
		_, err := Parse(strings.Fields(line), io.Discard)
		if !errors.As(err, new(cluster.UsageError)) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want a usage error with %q", line, err, want)
		}
	}
}
