package app

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.opentelemetry.io/otel/trace/noop"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

const blockDriver = "Block.example.com"

func writeFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

func named(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name}
}

func renewedLease(namespace, name string) *coordinationv1.Lease {
	lease := &coordinationv1.Lease{ObjectMeta: named(namespace, name), Spec: coordinationv1.LeaseSpec{RenewTime: new(metav1.NowMicro())}}
	lease.CreationTimestamp = metav1.Now()
	return lease
}

// clusterFixture runs the controllers of ha-sidecar cluster in namespace "ours", on three nodes. The pod db-0
// on n1 has a volume.
type clusterFixture struct {
	t        *testing.T
	api      *fakeapi.Server
	recorder *record.FakeRecorder
	events   []string
	// renewing are the Leases that are renewed while time passes.
	renewing []*coordinationv1.Lease
	// ended has the error with which the controllers have ended.
	ended    chan error
	reporter *reporter
}

func newClusterFixture(t *testing.T) *clusterFixture {
	f := &clusterFixture{t: t, api: fakeapi.New(), recorder: record.NewFakeRecorder(1000), ended: make(chan error, 1)}
	for _, name := range []string{"n1", "n2", "n3"} {
		node := &v1.Node{ObjectMeta: named("", name)}
		node.Status.Conditions, node.Status.NodeInfo.BootID = []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}}, "boot-1"
		node.Status.Allocatable = v1.ResourceList{v1.ResourcePods: resource.MustParse("10")}
		f.api.Add(node, &storagev1.CSINode{ObjectMeta: named("", name), Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: blockDriver}}}})
		f.keepRenewing(v1.NamespaceNodeLease, name)
	}
	claim := &v1.PersistentVolumeClaim{ObjectMeta: named("default", "data"), Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"}}
	claim.UID = "uid-data"
	pv := &v1.PersistentVolume{ObjectMeta: named("", "pv"), Status: v1.PersistentVolumeStatus{Phase: v1.VolumeBound}}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: blockDriver, VolumeHandle: "vol"}
	pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: "default", Name: "data", UID: claim.UID}
	pod := &v1.Pod{ObjectMeta: named("default", "db-0"), Spec: v1.PodSpec{NodeName: "n1"}, Status: v1.PodStatus{Phase: v1.PodRunning}}
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", UID: "db", Controller: new(true)}}
	pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	f.api.Add(claim, pv, pod, &v1.Namespace{ObjectMeta: named("", "default")}, &storagev1.CSIDriver{ObjectMeta: named("", blockDriver)},
		&storagev1.VolumeAttachment{ObjectMeta: named("", "va"), Spec: storagev1.VolumeAttachmentSpec{
			Attacher: blockDriver, NodeName: "n1", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv.Name},
		}})
	return f
}

func (f *clusterFixture) start(flags ...string) {
	f.t.Helper()
	f.startProcess(newProcess(parse(f.t, append([]string{"cluster"}, flags...)...)))
}

// startSidecar runs a sidecar instead. It checks that there is a socket, but its driver is in memory.
func (f *clusterFixture) startSidecar(socket string, flags ...string) {
	f.t.Helper()
	server, listener := grpc.NewServer(), bufconn.Listen(1<<14)
	csi.RegisterIdentityServer(server, bareDriver{})
	go server.Serve(listener)
	f.t.Cleanup(server.Stop)
	p := newProcess(parse(f.t, append(flags, "--csi-address="+socket, "--controllers=*,-provisioner")...))
	var err error
	if p.driver, err = p.newDriverClient(); err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = p.driver.Close() })
	if _, err := p.connectDriver(standin.NewContext(f.t.Context(), standin.Set{DialDriver: listener.DialContext})); err != nil {
		f.t.Fatal(err)
	}
	f.startProcess(p)
}

// bareDriver has no controller service.
type bareDriver struct {
	csi.UnimplementedIdentityServer
}

func (bareDriver) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (bareDriver) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: blockDriver}, nil
}

func (bareDriver) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	return &csi.GetPluginCapabilitiesResponse{}, nil
}

func (f *clusterFixture) startProcess(p *process) {
	f.t.Helper()
	p.enabled, _ = p.opts.enabled()
	d := deps{
		opts: p.opts, driver: p.driver, clients: &kube.Clients{Work: f.api}, recorder: f.recorder, registry: p.registry,
		leader: leads(true), tracer: noop.Tracer{}, namespace: "ours",
	}
	own, errInformers := p.newInformers(&d)
	built, tasks, errBuild := build(f.t.Context(), d, p.enabled)
	if err := errors.Join(append(p.opts.Validate(), errInformers, errBuild)...); err != nil {
		f.t.Fatal(err)
	}
	f.reporter = newReporter(f.t, p, d, built)
	var wg sync.WaitGroup
	ctx, drained := f.t.Context(), make(chan struct{})
	wg.Go(func() { _ = p.caches.run(extendUntil(ctx, drained), d.shared, own) })
	wg.Go(func() { defer close(drained); f.ended <- runTasks(ctx, ctx, time.Minute, tasks) })
	f.t.Cleanup(wg.Wait)
	// The fake would send one object to both informers of Leases if it changed between their lists and watches.
	synctest.Wait()
	f.wait(time.Second)
}

func (f *clusterFixture) keepRenewing(namespace, name string) {
	lease := renewedLease(namespace, name)
	f.api.Add(lease)
	f.renewing = append(f.renewing, lease)
}

func (f *clusterFixture) stopRenewing(name string) {
	f.renewing = slices.DeleteFunc(f.renewing, func(lease *coordinationv1.Lease) bool { return lease.Name == name })
}

func (f *clusterFixture) wait(d time.Duration) {
	for ; d > 0; d -= 5 * time.Second {
		for _, lease := range f.renewing {
			fakeapi.Edit(f.api, lease.Namespace, lease.Name, func(l *coordinationv1.Lease) { l.Spec.RenewTime = new(metav1.NowMicro()) })
		}
		<-time.After(min(d, 5*time.Second))
	}
	synctest.Wait()
}

// hangNode stops the heartbeat of n1, and reports that as kube-controller-manager does.
func (f *clusterFixture) hangNode() {
	f.stopRenewing("n1")
	f.wait(50 * time.Second)
	fakeapi.Edit(f.api, "", "n1", func(node *v1.Node) { node.Status.Conditions[0].Status = v1.ConditionUnknown })
	f.wait(5 * time.Second)
}

func (f *clusterFixture) podExists() bool {
	return fakeapi.Get[v1.Pod](f.api, "default", "db-0") != nil
}

// wantEvents checks how many events so far contain each of the texts.
func (f *clusterFixture) wantEvents(want int, texts ...string) {
	f.t.Helper()
	for len(f.recorder.Events) > 0 {
		f.events = append(f.events, <-f.recorder.Events)
	}
	for _, text := range texts {
		if got := slices.DeleteFunc(slices.Clone(f.events), func(e string) bool { return !strings.Contains(e, text) }); len(got) != want {
			f.t.Errorf("%d events have %q, want %d: %q", len(got), text, want, f.events)
		}
	}
}

func TestDeletedNodeCountsAsOffOnlyByItsFlag(t *testing.T) {
	for _, trust := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newClusterFixture(t)
			f.start("--failover-mode=enforce", fmt.Sprint("--trust-node-deletion=", trust))
			f.hangNode()
			fakeapi.Delete[v1.Node](f.api, "", "n1")
			f.wait(time.Minute)
			if f.podExists() == trust {
				t.Errorf("with --trust-node-deletion=%t the pod exists: %t", trust, trust)
			}
		})
	}
}

func TestEvictionWebhookIsOverriddenOnlyByItsFlag(t *testing.T) {
	for _, override := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := newClusterFixture(t)
			f.api.PrependReactor("create", "pods/eviction", func(clienttesting.Action) (bool, runtime.Object, error) {
				return true, nil, &apierrors.StatusError{ErrStatus: metav1.Status{Code: http.StatusForbidden, Message: `admission webhook "drain.example.com" denied the request`}}
			})
			f.start("--failover-mode=enforce", "--override-pdb", fmt.Sprint("--override-eviction-webhooks=", override))
			fakeapi.Edit(f.api, "default", "db-0", func(pod *v1.Pod) {
				pod.Status.VolumeStatuses = []v1.PodVolumeStatus{podhealth.Entry("data", time.Time{}, v1.VolumeHealthCondition{Status: v1.VolumeHealthInaccessible, Reason: "PathsLost"})}
			})
			f.wait(5 * time.Minute)
			if deleted := f.api.Served("delete", "pods") > 0; deleted != override {
				t.Errorf("with --override-eviction-webhooks=%t the pod is deleted: %t", override, deleted)
			}
		})
	}
}

func TestPowerConfigLetsClusterMoveThePodOfAHungNode(t *testing.T) {
	for name, c := range map[string]struct{ mode, node, calls, event string }{
		"enforce":   {"enforce", "n1", "off on", "ForceDeleted"},
		"observe":   {"observe", "n1", "", "would switch the machine off"},
		"no device": {"enforce", "n2", "", "NoPowerFence"},
	} {
		t.Run(name, func(t *testing.T) {
			calls := writeFile(t, "")
			agent := writeFile(t, fmt.Sprintf(`#!/bin/sh
action=$(sed -n 's/^action=//p')
if [ "$action" != status ]; then echo "$action" >>%[1]q; elif [ "$(tail -n 1 %[1]q)" = off ]; then exit 2; fi
`, calls))
			config := writeFile(t, fmt.Sprintf("requireProof: false\ndevices:\n- {node: %s, agent: %q}", c.node, agent))
			synctest.Test(t, func(t *testing.T) {
				f := newClusterFixture(t)
				f.start("--failover-mode="+c.mode, "--power-config="+config)
				f.hangNode()
				f.wait(time.Minute)
				made, err := os.ReadFile(calls)
				if got := strings.Join(strings.Fields(string(made)), " "); got != c.calls || f.podExists() != (c.calls == "") {
					t.Errorf("the agent was called with %q, want %q; the pod exists: %t; %v", got, c.calls, f.podExists(), err)
				}
				f.wantEvents(1, c.event)
			})
		})
	}
}
