//go:build integration

package lifecycle

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// wrongImage is one that the nodes have no program for.
const wrongImage = "ha-sidecra:dev"

// These are the flags of inject.
var (
	observing = []string{"--image=ha-sidecar:dev"}
	enforcing = []string{"--image=ha-sidecar:dev", "--mode=enforce"}
	mistyped  = []string{"--image=" + wrongImage, "--mode=enforce"}
)

// steps are in order. Each begins with what the one before has left.
var steps = []struct {
	name string
	do   func(*year)
}{
	{"ha-sidecar goes in, and leaves the node plugin alone", (*year).goIn},
	{"it enforces", (*year).enforce},
	{"the driver's chart has a new version", (*year).upgradeChart},
	{"the driver gains a resizer, without the first command", (*year).gainResizer},
	{"the driver loses the resizer", (*year).loseResizer},
	{"an upgrade forgets the post-renderer", (*year).forgetPostRenderer},
	{"the second command brings ha-sidecar back", (*year).bringBack},
	{"a wrong image fails the first command", (*year).mistypeFirstCommand},
	{"the way back repairs a wrong image in the second command", (*year).mistypeSecondCommand},
	{"both commands work after those mistakes", (*year).enforceAgain},
	{"a rollback restores the old version with ha-sidecar", (*year).rollBack},
	{"ha-sidecar goes out", (*year).goOut},
}

func TestAYearInADriversLife(t *testing.T) {
	for _, helm := range manual.Helms {
		for _, c := range controllers {
			t.Run(helm.Name+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				startYear(t, helm, c).live()
			})
		}
	}
}

// live takes each step, and then checks that the driver works and that the user has lost nothing.
func (y *year) live() {
	for _, step := range steps {
		began := time.Now()
		y.ctx = rig.Context(y.t, stepTimeout)
		y.t.Logf("Step: %s.", step.name)

		step.do(y)
		y.wantNewClaimServed()
		y.wantOwnValues()
		y.wantWriterUndisturbed()
		y.t.Logf("That took %v.", time.Since(began).Round(time.Second))
	}
	y.must(y.CheckLedgers(y.ctx))
}

func (y *year) goIn() {
	wantNodePluginUntouched := y.watchUntouched("daemonset/sim-node")

	// The user gives these values only now. Virtual nodes need the last two.
	own := []string{
		"--set=monitoring.prometheusRule.enabled=true", "--set=nodeMonitor.podLabels.team=monitoring",
		"--set=listenOnPodIP=true", "--set=nodeMonitor.httpPort=" + y.port,
	}
	if y.controller.withoutPolicies {
		own = append(own, "--set=rbac.admissionPolicy=false")
	}
	y.must(y.user.InstallOurChart(y.ctx, y.chart, observing, own...))
	y.hasOurChart = true

	y.must(y.user.Inject(y.ctx, y.chart, observing))
	y.awaitSidecar("observe")
	wantNodePluginUntouched()
}

// This first command gets the release's manifests, which have ha-sidecar already. The others render the vendor's chart.
func (y *year) enforce() {
	y.must(y.user.InstallOurChartFor(y.ctx, y.helm("get", "manifest", manual.DriverRelease), enforcing))
	y.bringBack()
	y.enforcedRevision = y.revision()

	toleratesHold := func(toleration v1.Toleration) bool { return toleration.Key == volume.HoldKey(rig.Driver) }
	for _, pod := range y.podsOf("sim-node") {
		if !slices.ContainsFunc(pod.Spec.Tolerations, toleratesHold) {
			y.t.Errorf("the node plugin %s does not tolerate the hold", pod.Name)
		}
	}
}

func (y *year) enforceAgain() {
	y.must(y.user.InstallOurChart(y.ctx, y.chart, enforcing))
	y.bringBack()
}

// revision returns the present revision of the driver's release.
func (y *year) revision() string {
	return y.helm("get", "all", manual.DriverRelease, "--template={{.Release.Version}}")
}

func (y *year) upgradeChart() {
	dir := y.t.TempDir()
	y.helm("package", vendorChart, "--version=2.0.0", "--app-version=2.0.0", "--destination="+dir)
	y.chart = filepath.Join(dir, "sim-2.0.0.tgz")

	// For a new version of the driver, the manual has the commands in this order.
	y.must(y.user.Inject(y.ctx, y.chart, enforcing))
	y.must(y.user.InstallOurChart(y.ctx, y.chart, enforcing))

	y.awaitSidecar("enforce")
	y.wantDriverVersion("2.0.0")
}

func (y *year) gainResizer() {
	y.must(y.user.Inject(y.ctx, y.chart, enforcing, "--set=resizer.enabled=true"))
	y.awaitSidecar("enforce")
	y.wantExpansion()
}

func (y *year) loseResizer() {
	y.must(y.user.Inject(y.ctx, y.chart, enforcing, "--set=resizer.enabled=false"))
	if running := y.awaitSidecar("enforce").Controllers; slices.Contains(running, "resizer") {
		y.t.Errorf("ha-sidecar still runs %v", running)
	}
}

// The upstream sidecars then have to work under the admission policies of our chart.
func (y *year) forgetPostRenderer() {
	y.must(y.user.UpgradeDriver(y.ctx, y.chart))
	y.awaitUpstream()
}

func (y *year) bringBack() {
	y.must(y.user.Inject(y.ctx, y.chart, enforcing))
	y.awaitSidecar("enforce")
}

func (y *year) mistypeFirstCommand() {
	wantControllerUntouched := y.watchUntouched(y.controller.workload)

	// Helm reuses no value of a failed upgrade, so the short timeout applies to this command alone.
	err := y.user.InstallOurChart(y.ctx, y.chart, mistyped, "--set=deployment.imageTest.timeoutSeconds=2")
	failure, failed := errors.AsType[*manual.Error](err)
	if !failed || !strings.Contains(failure.Stderr, "image-test") {
		y.t.Fatalf("the first command ended with %v, want an error that names the image test", err)
	}
	y.t.Logf("The user reads: %s", failure.Stderr)

	wantControllerUntouched()
	if pod := y.podWithWrongImage("DaemonSet"); pod != nil {
		y.t.Errorf("the node monitor %s has the wrong image", pod.Name)
	}
}

func (y *year) mistypeSecondCommand() {
	y.must(y.user.Inject(y.ctx, y.chart, mistyped))
	var stuck *v1.Pod
	y.await("a pod of the controller has the wrong image", func() bool {
		stuck = y.podWithWrongImage("ReplicaSet", "StatefulSet")
		return stuck != nil
	})
	if out, err := y.user.Kubectl(y.ctx, "rollout", "status", y.controller.workload, "--timeout=2s"); err == nil {
		y.t.Fatalf("the rollout of the wrong image has succeeded: %s", out)
	}

	y.must(y.user.UpgradeDriver(y.ctx, y.chart))
	if y.controller.workload == statefulSet {
		// A StatefulSet does not replace a pod that has never been Ready.
		y.kubectl("delete", "pod", stuck.Name)
	}
	y.awaitUpstream()
}

// podWithWrongImage returns a pod whose owner has one of the kinds, or nil.
func (y *year) podWithWrongImage(kinds ...string) *v1.Pod {
	for _, pod := range y.InstalledPods() {
		isWrong := slices.ContainsFunc(pod.Spec.Containers, func(c v1.Container) bool { return c.Image == wrongImage })
		if isWrong && len(pod.OwnerReferences) > 0 && slices.Contains(kinds, pod.OwnerReferences[0].Kind) {
			return pod
		}
	}
	return nil
}

func (y *year) rollBack() {
	y.helm("rollback", manual.DriverRelease, y.enforcedRevision)
	y.chart = vendorChart

	y.awaitSidecar("enforce")
	y.wantDriverVersion("1.0.0")
}

func (y *year) goOut() {
	y.must(y.user.UpgradeDriver(y.ctx, y.chart))
	y.awaitUpstream()

	y.helm("uninstall", manual.OurRelease)
	y.hasOurChart = false
	y.await("only the driver's pods are left", func() bool {
		return len(y.InstalledPods()) == len(y.podsOf("sim-controller"))+len(y.podsOf("sim-node"))
	})
}
