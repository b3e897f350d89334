package failover

import (
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

func TestConfigMessages(t *testing.T) {
	_, err := New(Config{Policy: plan.Policy{Mode: plan.ModeEnforce}})
	if err == nil {
		t.Fatal("accepted")
	}
	for _, part := range []string{"--moves-per-minute=0", "--controllers", "informers", "no list of fences", "--failover-mode=enforce"} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%q does not name %s", err, part)
		}
	}
}
