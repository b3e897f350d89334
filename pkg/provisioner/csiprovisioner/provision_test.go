package csiprovisioner

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// Some drivers put a clone beside its source, whichever node was selected.
func TestVolumeThatIsElsewhereGetsItsPersistentVolume(t *testing.T) {
	here, err := topology.NewHere(map[string]string{"node": "n1"})
	if err != nil {
		t.Fatal(err)
	}
	onEachNode := func(cfg *Config) {
		cfg.Mine = func(pv *v1.PersistentVolume) bool { return here.Has(pv.Spec.NodeAffinity) }
	}
	for _, deployment := range []func(*Config){nil, onEachNode} {
		f := newFixture(t, deployment)
		f.caps.Topology, f.topology.answer = true, &csi.TopologyRequirement{Requisite: []*csi.Topology{here.Segment().Topology()}}
		there := map[string]string{"node": "n2"}
		f.driver.respondWith(&csi.Volume{VolumeId: "v", AccessibleTopology: []*csi.Topology{{Segments: there}}})
		affinity := f.succeeds(onNode(options(claim(), class(nil)), "n1")).Spec.NodeAffinity
		if here.Has(affinity) || !topology.Matches(affinity, there) {
			t.Errorf("the affinity is %v", affinity)
		}
	}
}

// Its PersistentVolume could never be saved. The error stays short.
func TestOversizedResponseIsRefused(t *testing.T) {
	large := strings.Repeat("x", 2<<20)
	var keys []*csi.Topology
	for i := range 10000 {
		keys = append(keys, &csi.Topology{Segments: map[string]string{fmt.Sprintf("not a key %d", i): "x"}})
	}
	for name, c := range map[string]struct {
		reply *csi.Volume
		text  string
	}{
		"volume ID":      {&csi.Volume{VolumeId: large}, "more than the 1048576"},
		"context":        {&csi.Volume{VolumeId: "v", VolumeContext: map[string]string{"k": large}}, "more than the 1048576"},
		"topology":       {&csi.Volume{VolumeId: "v", AccessibleTopology: []*csi.Topology{{Segments: map[string]string{"k": large}}}}, "more than the 1048576"},
		"wrong topology": {&csi.Volume{VolumeId: "v", AccessibleTopology: keys}, `"not a key 0" is not a valid label key`},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, nil)
			f.caps.Topology = true
			f.driver.respondWith(c.reply)
			_, state, err := f.provision(options(claim(), class(nil)))
			if err == nil || state != provisioner.ProvisioningFinished {
				t.Fatalf("state %s, error %v", state, err)
			}
			if text := err.Error(); !strings.Contains(text, c.text) || len(text) > 4<<10 {
				t.Errorf("error of %d bytes: %.300s", len(text), text)
			}
			if events := f.drainEvents(); len(events) != 1 || len(events[0]) > 4<<10 {
				t.Errorf("events %.300q", events)
			}
			f.wantJournal()
		})
	}
}

func TestCapacityComesFromResponse(t *testing.T) {
	for name, c := range map[string]struct {
		bytes int64
		want  string
	}{
		"unknown size": {0, "1Gi"}, "as asked": {1 << 30, "1Gi"}, "a byte more": {1<<30 + 1, "1073741825"}, "twice": {2 << 30, "2Gi"},
	} {
		f := newFixture(t, nil)
		f.driver.respondWith(&csi.Volume{VolumeId: "v", CapacityBytes: c.bytes, AccessibleTopology: []*csi.Topology{{}}})
		pv := f.succeeds(options(claim(), class(nil)))
		if size := pv.Spec.Capacity[v1.ResourceStorage]; size.String() != c.want {
			t.Errorf("%s: the capacity is %s, want %s", name, size.String(), c.want)
		}
	}
}

// The volume may exist, so the request is repeated.
func TestReplyWithoutAVolume(t *testing.T) {
	for name, reply := range map[string]*csi.CreateVolumeResponse{"no reply": nil, "no volume": {}, "no ID": {Volume: &csi.Volume{CapacityBytes: 1 << 30}}} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, nil)
			f.driver.create = func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) { return reply, nil }
			o := options(claim(), class(nil))
			f.fails(o, provisioner.ProvisioningInBackground, "without a volume ID; this is a fault of the driver")
			f.wantJournal("uid-1")
			f.driver.create = nil
			f.succeeds(o)
			f.wantCalls(2, 0)
		})
	}
}

func TestVolumeContextOverridesIdentity(t *testing.T) {
	f := newFixture(t, nil)
	f.driver.respondWith(&csi.Volume{VolumeId: "v", VolumeContext: map[string]string{attributeIdentity: "the driver's"}})
	pv := f.succeeds(options(claim(), class(nil)))
	if got := pv.Spec.CSI.VolumeAttributes[attributeIdentity]; got != "the driver's" {
		t.Errorf("the driver gets %q back", got)
	}
}

// A refusal proves nothing about an uncertain call before it.
func TestOutcomesOfCreate(t *testing.T) {
	const finished, background, reschedule = provisioner.ProvisioningFinished, provisioner.ProvisioningInBackground, provisioner.ProvisioningReschedule
	refusals := []codes.Code{
		codes.InvalidArgument, codes.NotFound, codes.AlreadyExists, codes.PermissionDenied, codes.ResourceExhausted,
		codes.FailedPrecondition, codes.OutOfRange, codes.Unimplemented, codes.Unauthenticated,
	}
	for code := codes.Canceled; code <= codes.Unauthenticated+1; code++ {
		for _, topological := range []bool{false, true} {
			for _, node := range []string{"", "node-1"} {
				for _, uncertain := range []bool{false, true} {
					t.Run(fmt.Sprintf("%s topology %v node %q tried %v", code, topological, node, uncertain), func(t *testing.T) {
						f := newFixture(t, nil)
						f.caps.Topology, f.topology.answer, f.sources.answer = topological, zones("a"), copyOf("snap")
						o := onNode(options(claim(), class(nil)), node)
						expect := background
						if slices.Contains(refusals, code) && !uncertain {
							expect = finished
						}
						if uncertain {
							f.driver.failWith(errors.New("no status"))
							f.fails(o, background, "no status")
						}
						if code == codes.ResourceExhausted && topological && node != "" {
							expect = reschedule
						}
						f.driver.failWith(answered(code))
						err := f.fails(o, expect, "the driver says")
						var late provisioner.Infeasible
						if got := errors.As(err, &late); got != (code == codes.InvalidArgument && !uncertain) {
							t.Errorf("it is tried again late: %v", got)
						}
						stays := expect == background
						if stays {
							f.wantJournal("uid-1")
						} else {
							f.wantJournal()
						}
						if protected, released := f.protection.counts(); protected != 1 || (released == 1) == stays {
							t.Errorf("the source was protected %d times and released %d times", protected, released)
						}
					})
				}
			}
		}
	}
}

// The call changes nothing about what may exist.
func TestCallThatWasNotSent(t *testing.T) {
	f := newFixture(t, nil)
	o := options(claim(), class(nil))
	f.driver.failWith(unsent())
	f.fails(o, provisioner.ProvisioningNoChange, "Unavailable")
	f.wantJournal()
	f.driver.failWith(answered(codes.DeadlineExceeded))
	f.fails(o, provisioner.ProvisioningInBackground, "DeadlineExceeded")
	f.driver.failWith(unsent())
	f.fails(o, provisioner.ProvisioningNoChange, "Unavailable")
	f.wantJournal("uid-1")
}

func TestPanicOfACallProvesNothing(t *testing.T) {
	f := newFixture(t, nil)
	o := options(claim(), class(nil))
	f.driver.create = func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) { panic("bug") }
	func() {
		defer func() {
			if recover() == nil {
				t.Error("no panic")
			}
		}()
		_, _, _ = f.provision(o)
	}()
	f.driver.failWith(unsent())
	f.fails(o, provisioner.ProvisioningNoChange, "Unavailable")
	f.wantJournal("uid-1")
}

func TestNewlySelectedNodeIsNotRescheduled(t *testing.T) {
	f := newFixture(t, nil)
	f.caps.Topology, f.topology.answer = true, zones("a")
	o := options(claim(), class(nil))
	f.driver.failWith(answered(codes.Aborted))
	f.fails(onNode(o, "node-1"), provisioner.ProvisioningInBackground, "Aborted")
	f.restart()
	f.driver.failWith(answered(codes.ResourceExhausted))
	f.fails(onNode(o, "node-2"), provisioner.ProvisioningInBackground, "ResourceExhausted")
}

// The driver is called anyway.
func TestAbandonedWithoutItsSecret(t *testing.T) {
	f := newFixture(t, nil, secretOf("sys", "s", canary))
	o := options(claim(), class(named("s", "sys")))
	f.driver.failWith(answered(codes.DeadlineExceeded))
	f.fails(o, provisioner.ProvisioningInBackground, "DeadlineExceeded")
	fakeapi.Delete[v1.Secret](f.client, "sys", "s")
	f.fails(o, provisioner.ProvisioningNoChange, "secret sys/s for the driver")
	f.wantCalls(1, 0)
	f.driver.failWith(answered(codes.Unavailable))
	f.fails(abandoned(o), provisioner.ProvisioningInBackground, "called without secrets, since secret sys/s")
	f.wantJournal("uid-1")
	f.driver.create = nil
	f.succeeds(abandoned(o))
	if last := f.driver.created[2]; last.Secrets != nil {
		t.Errorf("secrets %v", last.Secrets)
	}
	if slices.ContainsFunc(f.journal.ever, func(s string) bool { return strings.Contains(s, canary) }) {
		t.Error("a secret is in the journal")
	}
}

func TestConfigReportsAllMissingFields(t *testing.T) {
	_, err := New(Config{Timeout: -1})
	for _, what := range []string{"DriverName", "Driver ", "Capabilities", "Client", "Classes", "Journal", "Topology", "Sources", "Protection", "Recorder", "timeout"} {
		if err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("%v does not mention %s", err, what)
		}
	}
}
