//go:build integration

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

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// Without Kubernetes' node lifecycle controller, the nodecontroller evicts the pods of a dead node and
// restores the node when it returns. It runs with the RBAC rules from the docs.
func TestNodeController(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{
		Nodes: 2, Replicas: 1, Values: quickValues, SidecarArgs: quickArgs, NodeArgs: []string{"--lease-duration=4s"},
		ControllerManagerApart: true,
	})
	ctx := testContext(t)
	w.stopNodeLifecycle(t)
	w.applyDocs(ctx, t, "development/nodecontroller.md")
	kubeconfig, err := w.Cluster.ServiceAccountKubeconfig(ctx, "kube-system", "nodecontroller")
	rig.Must(t, err)
	w.Users = append(w.Users, "system:serviceaccount:kube-system:nodecontroller")
	if _, err := w.StartOther(ctx, "ha-sidecar", "/readyz", "--kubeconfig="+kubeconfig, "--controllers=nodecontroller", "--nodecontroller-eviction-timeout=5s"); err != nil {
		t.Fatal(err)
	}
	db := w.startDatabase(ctx, t, "nodecontroller", "")
	node := w.NodeNamed(db.pod.Spec.NodeName)
	rig.Must(t, node.Agent.Inject(ctx, nodectl.PowerOff))
	db.await(ctx, "the node is tainted as unreachable", func() bool {
		return rig.HasTaint(w.Node(node.Name), v1.TaintNodeUnreachable)
	})
	db.awaitEvent(ctx, "NodeFailed", node.Name)
	if pod := w.Pod(rig.Namespace, db.pod.Name); pod == nil || pod.UID != db.pod.UID {
		t.Errorf("the pod was replaced though it may still run: %v", pod)
	}
	rig.Must(t, node.StartAgent(ctx))
	db.awaitReplaced(ctx)
}

// stopNodeLifecycle restarts kube-controller-manager without its node lifecycle controller.
func (w *world) stopNodeLifecycle(t *testing.T) {
	t.Helper()
	rig.Must(t, w.StopControllerManager())
	log, err := os.Create(filepath.Join(w.dir, "logs", "without-node-lifecycle.log"))
	rig.Must(t, err)
	manager, err := w.Cluster.RunComponent("kube-controller-manager", log, "--controllers=*,-node-lifecycle-controller")
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, manager.Stop(time.Minute)) })
}

// applyDocs applies the manifest on a docs page except for the Deployment, which the test runs as a
// process.
func (w *world) applyDocs(ctx context.Context, t *testing.T, page string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../../docs", page))
	rig.Must(t, err)
	_, manifest, _ := strings.Cut(string(text), "```yaml\n")
	manifest, _, found := strings.Cut(manifest, "```")
	if !found {
		t.Fatal("the page has no manifest")
	}
	objects := slices.DeleteFunc(strings.Split(manifest, "---\n"), func(object string) bool { return strings.Contains(object, "kind: Deployment") })
	kubectl, err := rig.Program("localcluster")
	rig.Must(t, err)
	cmd := exec.CommandContext(ctx, kubectl, "kubectl", "--kubeconfig="+w.Cluster.Kubeconfig(), "apply", "-f", "-")
	cmd.Stdin = strings.NewReader(strings.Join(objects, "---\n"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatal(fmt.Errorf("applying the manifest of %s: %w: %s", page, err, out))
	}
}
