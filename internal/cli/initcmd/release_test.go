package initcmd

import (
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
)

func TestAReleaseNamesItsOwnImageAndChart(t *testing.T) {
	release.Image = "localhost:5000/ha-sidecar/ha-sidecar:1.2.3"
	t.Cleanup(func() { release.Image = "" })
	serve(t, func(w *world) { w.node("a", "") })
	out, _ := run(t, 0)
	for text, want := range map[string]bool{
		"helm install ha-sidecar oci://localhost:5000/ha-sidecar/charts/ha-sidecar --version=1.2.3 -n": true,
		`image: "localhost:5000/ha-sidecar/ha-sidecar:1.2.3"`:                                          true,
		"Fill in the image": false,
		"source tree":       false,
		"deploy/kubernetes": false,
	} {
		if strings.Contains(out, text) != want {
			t.Errorf("%q: want %t in\n%s", text, want, out)
		}
	}
}
