package initcmd

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

func TestKubeletDirIsReadFromTheNodePlugins(t *testing.T) {
	for name, c := range map[string]struct {
		version, label string
		dirs           []string
		has, lacks     string
	}{
		"a moved directory":      {dirs: []string{"/data/kubelet", "/data/kubelet"}, has: "kubeletDir: /data/kubelet", lacks: "different directories"},
		"k0s, moved":             {version: "v1.33.4+k0s", dirs: []string{"/data/kubelet"}, has: "kubeletDir: /data/kubelet", lacks: "/var/lib/k0s"},
		"k0s, with the default":  {version: "v1.33.4+k0s", dirs: []string{kube.DefaultKubeletDir}, lacks: "kubeletDir"},
		"MicroK8s, by its link":  {label: "microk8s.io/cluster=true", dirs: []string{kube.DefaultKubeletDir}, has: "kubeletDir: /var/snap/", lacks: "different directories"},
		"plugins that disagree":  {dirs: []string{"/a", "/b"}, has: "different directories of the kubelet: /a, /b", lacks: "kubeletDir:"},
		"a plugin under Windows": {label: v1.LabelOSStable + "=windows", dirs: []string{`\k`}, lacks: "kubeletDir"},
	} {
		t.Run(name, func(t *testing.T) {
			wantOutput(t, func(w *world) {
				w.version = c.version
				w.node("a", "", c.label)
				for i, dir := range c.dirs {
					w.pod("csi", fmt.Sprint("plugin-", i), "a", "DaemonSet").Spec.Volumes = []v1.Volume{hostPath(dir + "/plugins_registry/")}
				}

				broken := w.pod("csi", "broken-a", "a", "DaemonSet")
				broken.Spec.Volumes = []v1.Volume{hostPath("/missing/plugins_registry")}
				broken.Status.Phase = v1.PodPending
			}, c.has, c.lacks)
		})
	}
}
