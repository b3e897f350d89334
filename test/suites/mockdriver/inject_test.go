//go:build integration

package mockdriver

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const vendorChart = testdata + "vendorchart"

func TestVendorChartTakesTheSidecarAndGoesBack(t *testing.T) {
	// Helm installs a plugin below the first of these, and looks for it in the second.
	home := t.TempDir()
	t.Setenv("HELM_DATA_HOME", home)
	t.Setenv("HELM_PLUGINS", filepath.Join(home, "plugins"))
	t.Setenv("PATH", filepath.Dir(program(t, rig.Plugin))+string(os.PathListSeparator)+os.Getenv("PATH"))
	ctx := rig.Context(t, testTimeout)
	f := start(ctx, t, "csi-provisioner", "csi-attacher")
	port := freePort(t)

	t.Log("The upstream sidecars provision and attach a volume.")
	f.helm(ctx, "install", "mock", vendorChart, "--create-namespace", "--set=httpPort="+port)
	f.awaitController(ctx, "mock", "csi-provisioner", "csi-attacher")
	before := f.provisionAndAttach(ctx, "before")
	attachment := f.Attachment(before.Name, node)

	t.Log("ha-sidecar replaces them, and provisions and attaches a second volume.")
	values := filepath.Join(t.TempDir(), "values.yaml")
	f.helm(ctx, "plugin", "install", "deploy/helm-plugin")
	f.helm(ctx, "upgrade", "mock", vendorChart, "--post-renderer=ha-sidecar",
		"--post-renderer-args=--image=ha-sidecar:dev", "--post-renderer-args=--values="+values)
	// Only virtual nodes need the two further values.
	f.helm(ctx, "upgrade", "--install", "ha-sidecar", ourChart, "--values="+values, "--set=listenOnPodIP=true,nodeMonitor.httpPort="+port)
	controller := f.awaitController(ctx, "mock", "ha-sidecar")
	after := f.provisionAndAttach(ctx, "after")
	f.awaitAllPermissions(ctx, net.JoinHostPort(controller.Status.PodIP, port))
	f.wantAttached(ctx, before, true)
	if now := f.Attachment(before.Name, node); now == nil || now.UID != attachment.UID || !now.Status.Attached {
		t.Fatalf("the first volume did not stay attached: its VolumeAttachment is %v", now)
	}

	t.Log("An upgrade without the post-renderer brings the upstream sidecars back, and they remove both volumes.")
	f.helm(ctx, "upgrade", "mock", vendorChart)
	f.awaitController(ctx, "mock", "csi-provisioner", "csi-attacher")
	f.helm(ctx, "uninstall", "ha-sidecar")
	for _, pv := range []*v1.PersistentVolume{before, after} {
		f.wantAttached(ctx, pv, true)
		f.detachAndDelete(ctx, pv)
	}
	journals, err := f.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).List(ctx, metav1.ListOptions{LabelSelector: "ha-sidecar.io/journal"})
	rig.Must(t, err)
	for _, journal := range journals.Items {
		if len(journal.Data)+len(journal.BinaryData) > 0 {
			t.Errorf("the provisioner's journal still has entries: %v", &journal)
		}
	}
}

// awaitController waits until the driver's controller has only one pod, which is ready and has exactly these containers.
// Whatever happens to a volume afterwards is therefore their work.
func (f *fixture) awaitController(ctx context.Context, containers ...string) *v1.Pod {
	f.t.Helper()
	var pods []*v1.Pod
	f.MustAwait(ctx, f.t, fmt.Sprintf("the controller's only pod runs %v", containers), func() bool {
		pods = slices.DeleteFunc(f.InstalledPods(), func(pod *v1.Pod) bool { return pod.Labels["app"] != "mock-controller" })
		if len(pods) != 1 {
			return false
		}
		names := sets.New[string]()
		for _, c := range pods[0].Spec.Containers {
			names.Insert(c.Name)
		}
		return names.Equal(sets.New(containers...)) && len(f.ReadyPods(rig.SidecarNamespace, pods[0].Labels)) == 1
	})
	return pods[0]
}

// awaitAllPermissions waits until status shows that the replica at the address leads, observes and lacks no permission.
func (f *fixture) awaitAllPermissions(ctx context.Context, address string) {
	f.t.Helper()
	var s status.Status
	err := wait.PollUntilContextCancel(ctx, time.Second, true, func(ctx context.Context) (bool, error) {
		// The exit code is ignored, because it also reports pods that would not move.
		out, _ := exec.CommandContext(ctx, program(f.t, rig.Plugin), "status", "-o", "json", "--kubeconfig="+f.Cluster.Kubeconfig(), "--address="+address).Output()
		var now status.Status
		answered := json.Unmarshal(out, &now) == nil && len(now.Instances) == 1
		if !answered {
			return false, nil
		}
		s = now
		leader := s.Instances[0]
		return leader.Acting && !leader.SurveyedAt.IsZero() && !slices.Contains(rig.Findings(s), status.MissingPermission), nil
	})
	if err != nil {
		f.t.Fatalf("waiting until status reports no missing permission: %v; it last reported %+v", err, s)
	}
	f.t.Logf("status reports %v", rig.Findings(s))
	if mode := s.Instances[0].Mode; mode != "observe" {
		f.t.Errorf("the mode is %s, want observe", mode)
	}
}
