package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// Without Kubernetes' node lifecycle controller, the nodecontroller evicts the pods of a dead node and
// restores the node when it returns. It runs with the RBAC rules from the docs.
func TestNodeController(t *testing.T) {
	w := ownWorld(t, rig.Config{
		Nodes: 2, Replicas: 1, Values: quickValues, SidecarArgs: quickArgs, NodeArgs: []string{"--lease-duration=4s"},
		ControllerManagerApart: true,
	})
	ctx := bounded(t)
	w.stopNodeLifecycle(t)
	w.applyDocs(ctx, t, "nodecontroller.md")
	kubeconfig, err := w.Cluster.ServiceAccountKubeconfig(ctx, "kube-system", "nodecontroller")
	if err != nil {
		t.Fatal(err)
	}
	w.Users = append(w.Users, "system:serviceaccount:kube-system:nodecontroller")
	if _, err := w.StartOther(ctx, "ha-sidecar", "/readyz", "--kubeconfig="+kubeconfig, "--controllers=nodecontroller", "--nodecontroller-eviction-timeout=5s"); err != nil {
		t.Fatal(err)
	}
	db := w.database(ctx, t, "nodecontroller", "")
	node := w.nodeNamed(db.pod.Spec.NodeName)
	if err := node.Agent.Inject(ctx, nodectl.PowerOff); err != nil {
		t.Fatal(err)
	}
	db.await(ctx, "the node is tainted as unreachable", func() bool {
		return slices.ContainsFunc(w.Node(node.Name).Spec.Taints, func(t v1.Taint) bool { return t.Key == v1.TaintNodeUnreachable })
	})
	db.awaitEvent(ctx, "NodeFailed", node.Name)
	if pod := w.Pod(rig.Namespace, db.pod.Name); pod == nil || pod.UID != db.pod.UID {
		t.Errorf("the pod was replaced though it may still run: %v", pod)
	}
	if err := node.StartAgent(ctx); err != nil {
		t.Fatal(err)
	}
	db.replaced(ctx)
}

// stopNodeLifecycle restarts kube-controller-manager without its node lifecycle controller.
func (w *world) stopNodeLifecycle(t *testing.T) {
	t.Helper()
	if err := w.StopControllerManager(); err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(w.dir, "logs", "without-node-lifecycle.log"))
	if err != nil {
		t.Fatal(err)
	}
	manager, err := w.Cluster.RunComponent("kube-controller-manager", log, "--controllers=*,-node-lifecycle-controller")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := manager.Stop(time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// applyDocs applies the manifest on a docs page except for the Deployment, which the test runs as a
// process.
func (w *world) applyDocs(ctx context.Context, t *testing.T, page string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../docs", page))
	if err != nil {
		t.Fatal(err)
	}
	_, manifest, _ := strings.Cut(string(text), "```yaml\n")
	manifest, _, found := strings.Cut(manifest, "```")
	if !found {
		t.Fatal("the page has no manifest")
	}
	objects := slices.DeleteFunc(strings.Split(manifest, "---\n"), func(object string) bool { return strings.Contains(object, "kind: Deployment") })
	kubectl, err := rig.Program("localcluster")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(ctx, kubectl, "kubectl", "--kubeconfig="+w.Cluster.Kubeconfig(), "apply", "-f", "-")
	cmd.Stdin = strings.NewReader(strings.Join(objects, "---\n"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatal(fmt.Errorf("applying the manifest of %s: %w: %s", page, err, out))
	}
}
