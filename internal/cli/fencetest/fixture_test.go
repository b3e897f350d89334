package fencetest

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	dynamicfake "k8s.io/client-go/dynamic/fake"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const namespace = "ha"

// world is a run of the command in a cluster with the drained nodes n1 and n2.
type world struct {
	*test
	api *fakeapi.Server
	// deniesLifts is true for a Ceph user with only profile rbd.
	deniesLifts atomic.Bool
}

func inWorld(t *testing.T, run func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{api: fakeapi.New()}
		for name, ip := range map[string]string{"n1": "10.0.0.1", "n2": "10.0.0.2"} {
			w.api.Add(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.NodeSpec{Unschedulable: true}, Status: v1.NodeStatus{
				Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}}, Addresses: []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: ip}},
			}})
		}
		w.test = &test{
			options: options{node: "n1", Options: scratch.Options{Image: "ours"}, kind: classfence.Detach, Progress: statuscmd.Progress{Out: io.Discard, Timeout: time.Minute}}, client: w.api,
			class: &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "fast"}, Provisioner: "csi.example.com"},
			dynamic: dynamicfake.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(), map[schema.GroupVersionResource]string{
				addonsfence.Fences: "NetworkFenceList", addonsfence.Classes: "NetworkFenceClassList",
				fenceaddress.Nodes: "CSIAddonsNodeList",
			}),
		}
		w.installed.Namespace = namespace
		run(t, w)
	})
}

// nextRun knows nothing of this one.
func (w *world) nextRun() *test {
	return &test{options: w.options, client: w.client, dynamic: w.dynamic, installed: w.installed}
}

func (w *world) editNode(edit func(*v1.Node)) { fakeapi.Edit(w.api, "", "n1", edit) }

// acknowledgeFences plays the controller of csi-addons, between the polls of the command.
func (w *world) acknowledgeFences(t *testing.T) {
	fences := w.dynamic.Resource(addonsfence.Fences)
	for {
		select {
		case <-t.Context().Done():
			return
		case <-time.After(time.Second + time.Microsecond):
		}
		list, _ := fences.List(t.Context(), metav1.ListOptions{})
		for _, o := range list.Items {
			state, _, _ := unstructured.NestedString(o.Object, "spec", "fenceState")
			o.Object["status"] = map[string]any{"result": "Succeeded", "message": strings.TrimSuffix(strings.ToLower(state), "ed") + "ing operation successful"}
			if state == "Unfenced" && w.deniesLifts.Load() {
				o.Object["status"] = map[string]any{"result": "Failed", "message": "rados: ret=-13, Permission denied"}
			}
			fences.Update(t.Context(), &o, metav1.UpdateOptions{})
		}
	}
}

// wantError wants none if text is empty.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") {
		t.Fatalf("got the error %v, want %q", err, text)
	}
	if err != nil && !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want %q", err, text)
	}
}

func (w *world) report(node string, interfaces ...string) {
	value, _ := volume.NodeReport{Network: &volume.NodeNetwork{Interfaces: interfaces}}.Encode()
	w.api.Add(&storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: node, Annotations: map[string]string{volume.NodeReportKey("cluster"): value}}})
}
