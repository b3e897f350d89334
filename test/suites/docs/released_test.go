package docs

import (
	"slices"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// releasedLinks has, by page, the anchors that the messages, charts and recipes of a released commit show to a user.
// Add those of each new release.
var releasedLinks = map[string][]string{
	"guide.md": nil,
	"troubleshooting.md": {
		"hasidecarattachstuck", "hasidecarbreakeropen", "hasidecardriverdisconnected", "hasidecarfailurenotcovered",
		"hasidecarhealthsweepsfail", "hasidecarmachinenotback", "hasidecarmachineswitchedoff", "hasidecarmoverefused",
		"hasidecarnoleader", "hasidecarnostandby", "hasidecarnodeheld", "hasidecarnodeprovisionerdown",
		"hasidecarnodesunmonitored", "hasidecarnotenforcing", "hasidecarpanics", "hasidecarpoddown",
		"hasidecarpodsunprotected", "hasidecarpowerdeviceunusable", "hasidecarpowerfencingstopped", "hasidecarprovisioningstuck",
		"hasidecarsetupproblem", "hasidecarvolumefailing", "hasidecarwaitoverdue",
	},
}

func TestReleasedLinksStillLeadSomewhere(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	for page, anchors := range releasedLinks {
		for _, anchor := range slices.Concat([]string{""}, anchors) {
			if err := resolve(docsDir(root), page+"#"+anchor); err != nil {
				t.Error(err)
			}
		}
	}
}
