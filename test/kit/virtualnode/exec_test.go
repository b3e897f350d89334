//go:build integration

package virtualnode

import (
	"os/exec"
	"strings"
	"testing"

	"k8s.io/cri-streaming/pkg/streaming/remotecommand"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/mountns"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/process"
)

func TestExecInATerminal(t *testing.T) {
	runtime, err := process.New(process.Config{Root: t.TempDir()})
	must(t, err)
	defer runtime.Close()
	id := process.ID{Pod: "p", Name: "c"}
	must(t, runtime.Start(process.Spec{ID: id, Argv: []string{"sleep", "1000"}, Namespace: &mountns.Spec{Home: "/"}}))
	defer runtime.Stop(t.Context(), id, 0)
	resize := make(chan remotecommand.TerminalSize, 1)
	resize <- remotecommand.TerminalSize{Width: 90, Height: 30}
	close(resize)
	var out strings.Builder
	cmd := exec.Command("sh", "-c", `while [ "$(stty size)" = "0 0" ]; do :; done; read word </dev/tty; echo $word $(stty size)`)
	must(t, executor{runtime, cmd}.inTerminal(t.Context(), id, strings.NewReader("typed\n"), &out, resize))
	if !strings.HasSuffix(out.String(), "typed 30 90\r\n") {
		t.Errorf("%q", out.String())
	}
}
