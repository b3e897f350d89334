package docs

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// forwardingTitle begins a page that only leads from a released link to its subject.
const forwardingTitle = "# Moved\n"

// releasedLinks has, by page, the anchors that the messages, charts and recipes of a released commit show to a user.
// Add those of each new release.
var releasedLinks = map[string][]string{
	"agents.md":               {"redfish", "proxmox", "vsphere", "hetzner", "aws"},
	"ceph.md":                 nil,
	"chart.md":                {"gitops"},
	"failover.md":             {"shared-disks"},
	"fences.md":               nil,
	"guide.md":                nil,
	"metrics.md":              nil,
	"node-deployment.md":      nil,
	"node-failure.md":         {"how-soon-and-how-many"},
	"nodemonitor.md":          nil,
	"operations.md":           nil,
	"platforms.md":            nil,
	"power-fence.md":          {"openstack"},
	"provisioning.md":         nil,
	"recipes.md":              nil,
	"resize-and-snapshots.md": nil,
	"security.md":             nil,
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

func TestForwardingPagesServeOnlyReleasedLinks(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	all := pages(t, root)
	forwards := func(dir, target string) bool {
		file, _, _ := strings.Cut(target, "#")
		return strings.HasPrefix(all[filepath.Join(dir, file)], forwardingTitle)
	}
	for path, text := range all {
		if _, released := releasedLinks[strings.TrimPrefix(path, docsDir(root))]; !released && strings.HasPrefix(text, forwardingTitle) {
			t.Errorf("no release links to %s: remove it", path)
		}
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			if !strings.HasPrefix(m[1], "#") && forwards(filepath.Dir(path), m[1]) {
				t.Errorf("%s links to %s, which has moved", path, m[1])
			}
		}
	}
	for path, text := range tree(t, root, sourceFile) {
		for _, m := range pageName.FindAllStringSubmatch(text, -1) {
			if forwards(root, m[1]) {
				t.Errorf("%s names %s, which has moved", path, m[1])
			}
		}
	}
}
