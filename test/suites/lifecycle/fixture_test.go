//go:build integration

// Package lifecycle follows a driver through a year with the injected sidecar: upgrades, mistakes and the way back.
package lifecycle

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// The commands run in the repository's root.
	testdata    = "test/suites/lifecycle/testdata/"
	vendorChart = testdata + "vendorchart"

	nodes = 2
	// stepTimeout bounds the start of a cluster, and each step.
	stepTimeout = 5 * time.Minute
)

// controller is a way in which a vendor runs the driver's controller.
type controller struct {
	name string
	// workload is its name for kubectl.
	workload string
	// values choose it in the vendor's chart.
	values string
	// withoutPolicies has the user switch off the admission policies, which inject switches on for this driver.
	withoutPolicies bool
}

const statefulSet = "statefulset/sim-controller"

var controllers = []controller{
	{name: "elected", workload: "deployment/sim-controller", values: "controller.leaderElection=true,controller.replicas=2"},
	{name: "leaderless", workload: "deployment/sim-controller", values: "controller.leaderElection=false", withoutPolicies: true},
	{name: "statefulset", workload: statefulSet, values: "controller.kind=StatefulSet"},
}

// year is a cluster with the vendor's driver, and what its user has to remember. Its methods end the test on an error.
type year struct {
	*rig.Rig
	t *testing.T
	// ctx is that of the present step.
	ctx context.Context

	user       *manual.User
	controller controller
	// port is that of the driver's controller and of the node monitor.
	port string
	// chart is the version of the vendor's chart that the user upgrades to.
	chart string
	// enforcedRevision is the first revision of the driver's release that had --mode=enforce.
	enforcedRevision string
	// hasOurChart is true while ha-sidecar's chart is installed.
	hasOurChart bool
	// writer is the pod that writes all year.
	writer *v1.Pod
	// claims counts the claims so far.
	claims int
}

// startYear starts a cluster with the vendor's driver, the upstream sidecars and a pod that writes.
func startYear(t *testing.T, helm manual.Helm, c controller) *year {
	t.Helper()
	y := &year{t: t, ctx: rig.Context(t, stepTimeout), controller: c, port: freePort(t), chart: vendorChart}
	y.startCluster()

	var err error
	y.user, err = manual.NewUser(y.ctx, y.Rig, helm, t.TempDir())
	y.must(err)

	y.kubectl("create", "-f", testdata+"prometheusrules.yaml")
	y.helm("install", manual.DriverRelease, vendorChart, "--create-namespace", "--set="+c.values, "--set=controller.podLabels.team=storage",
		"--set=stateDir="+y.StateDir(), "--set=node.arrayDir="+rig.VirtualArrayDir, "--set=controller.httpPort="+y.port)
	y.awaitUpstream()
	y.startWriter()
	return y
}

func (y *year) startCluster() {
	y.t.Helper()
	var images []string
	for _, name := range []string{"simdriver", "csi-provisioner", "csi-attacher", "csi-resizer"} {
		program, err := rig.Program(name)
		y.must(err)
		images = append(images, "--image=localhost/"+name+"="+program)
	}

	var err error
	y.Rig, err = rig.StartEmpty(y.ctx, rig.Config{Dir: rig.TempDir(y.t), Nodes: nodes, Arrays: true, NodeArgs: images})
	y.must(err)
	y.t.Cleanup(func() { rig.Check(y.t, y.Stop()) })

	_, err = y.NewClass(y.ctx, rig.Class, rig.Expandable(false))
	y.must(err)
}

// freePort returns a port for a pod. The pods of virtual nodes share the machine's ports.
func freePort(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Must(t, err)
	rig.Must(t, listener.Close())

	_, port, err := net.SplitHostPort(listener.Addr().String())
	rig.Must(t, err)
	return port
}

func (y *year) must(err error) {
	y.t.Helper()
	rig.Must(y.t, err)
}

func (y *year) await(what string, condition func() bool) {
	y.t.Helper()
	y.MustAwait(y.ctx, y.t, what, condition)
}

func (y *year) helm(args ...string) string {
	y.t.Helper()
	out, err := y.user.Helm(y.ctx, args...)
	y.must(err)
	return out
}

func (y *year) kubectl(args ...string) string {
	y.t.Helper()
	out, err := y.user.Kubectl(y.ctx, args...)
	y.must(err)
	return out
}

// podsOf returns the pods of sim-controller or sim-node, including those that are being deleted.
func (y *year) podsOf(app string) []*v1.Pod {
	return slices.DeleteFunc(y.InstalledPods(), func(pod *v1.Pod) bool { return pod.Labels["app"] != app })
}

// logOf returns what the containers of a pod have logged.
func (y *year) logOf(pod *v1.Pod) string {
	y.t.Helper()
	paths, err := filepath.Glob(y.NodeNamed(pod.Spec.NodeName).ContainerLogs(string(pod.UID)))
	y.must(err)

	var all strings.Builder
	for _, path := range paths {
		log, err := os.ReadFile(path)
		y.must(err)
		all.Write(log)
	}
	return all.String()
}
