//go:build integration

package e2e

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var rewrite = flag.Bool("rewrite", false, "write the screens in testdata/oncall")

const (
	pagingPods     = "ha_sidecar_paging_pods"
	maxScreenLines = 12
)

// The user has only the page, the screen of status, and docs/operate/outage.md.
func TestOnCallUserEndsTheOutage(t *testing.T) {
	t.Parallel()
	t.Run("stuck attacher", onCallWithStuckAttacher)
	t.Run("silent power device", onCallWithSilentPowerDevice)
	t.Run("no fence", onCallWithoutFence)
	t.Run("disruption budget", onCallWithBudget)
	t.Run("paused node", onCallWithPausedNode)
}

func onCallWithoutFence(t *testing.T) {
	t.Parallel()
	w := clusterWorld(t, forOnCall)
	ctx := rig.Context(t, storageTimeout)
	user := onCall{w.startOnDisk(ctx, t, "db", "node-1")}
	rig.Must(t, w.NodeNamed("node-1").SwitchOff(ctx))

	screen := user.awaitPage(ctx, "NoFence", "no-fence")
	user.run(ctx, user.commandOn(screen))
	user.awaitRecovery(ctx)
}

// The attacher is no pod, as in a managed control plane, so one that is stopped looks like one that hangs.
func onCallWithStuckAttacher(t *testing.T) {
	ctx, w := storageWorld(t, nil, asCluster(classfence.Detach), forOnCall)
	user := onCall{w.newClaim(ctx, t, "db").runOn(ctx, "node-1")}
	rig.Must(t, w.StopUpstream())
	rig.Must(t, w.NodeNamed("node-1").SwitchOff(ctx))
	user.awaitPage(ctx, "DetachPending", "stuck-attacher")

	t.Log("The screen still names the attacher if the user tries confirm-off.")
	user.run(ctx, "kubectl ha-sidecar confirm-off node-1")
	user.await(ctx, "the pod has a successor", func() bool {
		pod := w.Pod(rig.Namespace, user.pod.Name)
		return pod != nil && pod.UID != user.pod.UID && pod.Spec.NodeName != ""
	})
	user.awaitPage(ctx, "DetachPending", "stuck-attacher")

	rig.Must(t, w.StartUpstream(ctx, "csi-attacher"))
	user.awaitRecovery(ctx)
}

func onCallWithBudget(t *testing.T) {
	t.Parallel()
	w := clusterWorld(t, forOnCall)
	ctx := rig.Context(t, storageTimeout)
	user := onCall{w.startOnDisk(ctx, t, "db", "node-1")}
	user.denyByBudget(ctx)
	w.losePath(ctx, t, user.pv, "node-1")

	screen := user.awaitPage(ctx, "DisruptionBudget", "disruption-budget")
	user.run(ctx, user.commandOn(screen))
	user.awaitRecovery(ctx)
}

func onCallWithPausedNode(t *testing.T) {
	ctx, w := storageWorld(t, nil, asCluster(classfence.Detach), forOnCall)
	user := onCall{w.newClaim(ctx, t, "db").runOn(ctx, "node-1")}
	user.run(ctx, "kubectl annotate node node-1 ha-sidecar.io/paused=firmware")
	rig.Must(t, w.NodeNamed("node-1").SwitchOff(ctx))

	screen := user.awaitPage(ctx, "Paused", "paused-node")
	user.run(ctx, user.commandOn(screen))
	user.awaitRecovery(ctx)
}

// The machine and its power device lose their network together, so the pod writes until the user switches it off.
func onCallWithSilentPowerDevice(t *testing.T) {
	t.Parallel()
	w := powerWorld(t, forOnCall)
	ctx := rig.Context(t, storageTimeout)
	user, node := onCall{w.startOnDisk(ctx, t, "db", "node-1")}, w.NodeNamed("node-1")
	w.hold(t, node.Name, bmc.Read)
	rig.Must(t, node.Partition(ctx))

	screen := user.awaitPage(ctx, "PowerOff", "silent-power-device")
	rig.Must(t, node.SwitchOff(ctx))
	user.run(ctx, user.commandOn(screen))
	user.awaitRecovery(ctx)
}

// forOnCall keeps healthy nodes Ready on a slow machine, and gives an eviction its default time.
func forOnCall(cfg *rig.Config) {
	cfg.TwoDrivers = false
	cfg.Values = append(cfg.Values, "failover.evictDeadline=60s")
	cfg.ClusterArgs = append(cfg.ClusterArgs, "kube-controller-manager=--node-monitor-grace-period=30s")
}

// onCall is the user who is paged for a database.
type onCall struct{ *database }

// awaitPage waits for a page with the reason, and then until the alert's command prints the golden screen.
func (u onCall) awaitPage(ctx context.Context, reason, golden string) string {
	u.t.Helper()
	u.poll(ctx, "a page for "+reason, func() bool {
		return u.metric(pagingPods, `pod_namespace="`+rig.Namespace+`",reason="`+reason+`"`) == 1
	})
	path := filepath.Join("testdata", "oncall", golden+".txt")
	if *rewrite {
		var before, now string
		u.poll(ctx, "the same screen twice", func() bool {
			before, now = now, normalizeScreen(u.readScreen(ctx))
			return before == now
		})
		rig.Must(u.t, os.WriteFile(path, []byte(now), 0o644))
	}
	want, err := os.ReadFile(path)
	rig.Must(u.t, err)
	var screen string
	if err := wait.PollUntilContextTimeout(ctx, time.Second, testTimeout, true, func(context.Context) (bool, error) {
		screen = u.readScreen(ctx)
		return normalizeScreen(screen) == string(want), nil
	}); err != nil {
		u.t.Fatalf("status prints\n%s\nbut %s, which -rewrite updates, has\n%s", normalizeScreen(screen), path, want)
	}
	u.t.Logf("status prints\n%s", screen)
	return screen
}

func (u onCall) readScreen(ctx context.Context) string {
	u.t.Helper()
	screen, err := u.Status(ctx, "-n", rig.Namespace)
	rig.Must(u.t, err)
	if n := strings.Count(screen.Text, "\n"); n > maxScreenLines || screen.ExitCode == 0 {
		u.t.Fatalf("status prints %d lines and exits with %d, want at most %d and a failure:\n%s", n, screen.ExitCode, maxScreenLines, screen.Text)
	}
	return screen.Text
}

// screenVariables are the parts of a screen that differ between runs.
var screenVariables = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`\n {5,}`), " "},
	{regexp.MustCompile(`csi-[0-9a-f]{64}`), "ATTACHMENT"},
	{regexp.MustCompile(`pvc-[0-9a-f-]{36}`), "VOLUME"},
	{regexp.MustCompile(`127\.0\.0\.1:\d+`), "ADDRESS"},
	{regexp.MustCompile(`\b(\d+[hms])+\b`), "TIME"},
	// The step changes a few seconds after confirm-off.
	{regexp.MustCompile(`\w+(, blocked \(DetachPending\))`), "STEP$1"},
	// The footer lists problems that each appear after their own delay.
	{regexp.MustCompile(`(?s)(Add -o wide for all details).*`), "$1 ...\n"},
}

func normalizeScreen(screen string) string {
	for _, v := range screenVariables {
		screen = v.pattern.ReplaceAllString(screen, v.replacement)
	}
	return screen
}

func (u onCall) commandOn(screen string) string {
	u.t.Helper()
	_, rest, found := strings.Cut(screen, "Command:")
	if !found {
		u.t.Fatalf("status gives no command:\n%s", screen)
	}
	command, _, _ := strings.Cut(rest, "\n")
	return command
}

// run runs a line of kubectl commands. Without a terminal, confirm-off needs --yes.
func (u onCall) run(ctx context.Context, line string) {
	u.t.Helper()
	for command := range strings.SplitSeq(line, "&&") {
		args := strings.Fields(command)
		if args[1] == "ha-sidecar" {
			u.runPlugin(ctx, u.t, append(args[2:], "--yes")...).Want(u.t, 0)
			continue
		}
		out, err := u.Cluster.Command(ctx, args...).CombinedOutput()
		u.t.Logf("%s\n%s", args, out)
		rig.Must(u.t, err)
	}
}

// awaitRecovery waits until the pod writes on another node with all its data, and the page has ended.
func (u onCall) awaitRecovery(ctx context.Context) {
	u.t.Helper()
	u.awaitMoved(ctx)
	u.poll(ctx, "the end of the page", func() bool {
		paging, err := u.Sidecars[0].Metric(pagingPods, "")
		return err == nil && paging == 0
	})
	u.poll(ctx, "a screen without the outage", func() bool {
		screen, err := u.Status(ctx, "-n", rig.Namespace)
		rig.Must(u.t, err)
		u.t.Logf("status prints\n%s", screen.Text)
		return screen.ExitCode != 1 && !strings.Contains(screen.Text, "Down now")
	})
}

// poll is await for a condition that is too costly to check after every change in the cluster.
func (u onCall) poll(ctx context.Context, what string, condition func() bool) {
	u.t.Helper()
	if err := wait.PollUntilContextCancel(ctx, time.Second, true, func(context.Context) (bool, error) { return condition(), nil }); err != nil {
		u.t.Fatalf("waiting for %s: %v; state: %s", what, err, u.describe())
	}
}
