package networkfence

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (f *fixture) create(resource schema.GroupVersionResource, format string, args ...any) {
	f.t.Helper()
	obj := &unstructured.Unstructured{}
	if err := obj.UnmarshalJSON(fmt.Appendf(nil, format, args...)); err != nil {
		f.t.Fatal(err)
	}
	if err := f.dynamic.Tracker().Create(resource, obj, obj.GetNamespace()); err != nil {
		f.t.Fatal(err)
	}
}

// publish adds the CSIAddonsNode of a plugin, with the CRD's spelling of the fields. It replaces an earlier one.
func (f *fixture) publish(driver, service, node, cidr string) {
	f.t.Helper()
	_ = f.dynamic.Tracker().Delete(fenceaddress.Nodes, "rook", driver+service+node)
	f.create(fenceaddress.Nodes, `{"apiVersion": "csiaddons.openshift.io/v1alpha1", "kind": "CSIAddonsNode", "metadata": {"namespace": "rook", "name": %q},
		"spec": {"driver": {"name": %q, "nodeID": %q}},
		"status": {"capabilities": ["service.%s_SERVICE"],
			"networkFenceClientStatus": [{"networkFenceClassName": "class", "ClientDetails": [{"id": "fsid", "cidrs": [%q]}]}]}}`,
		driver+service+node, driver, node, service, cidr)
}

func TestFenceBlocksTheAddressesThatTheStorageSees(t *testing.T) {
	publish := func(driver, service, node, cidr string) func(*fixture) {
		return func(f *fixture) { f.publish(driver, service, node, cidr) }
	}
	fail := func(err error) func(*fixture) {
		return func(f *fixture) { f.dynamic.PrependReactor("list", "*", failWith(err)) }
	}
	own := publish(driverName, "NODE", "n1", "100.64.0.6/32")
	for name, c := range map[string]struct {
		stated  []string
		prepare func(*fixture)
		// otherCluster: the class is not for the volume's storage cluster.
		otherCluster  bool
		want, refusal string
		warnings      int
	}{
		"published":                     {prepare: own, want: "10.0.0.1/32 100.64.0.6/32", warnings: 1},
		"published, InternalIP stated":  {prepare: own, stated: []string{"InternalIP"}, want: "10.0.0.1/32 100.64.0.6/32", warnings: 1},
		"published and stated":          {prepare: own, stated: []string{"n1=10.9.0.1"}, want: "10.0.0.1/32 10.9.0.1/32 100.64.0.6/32", warnings: 1},
		"published for another cluster": {prepare: own, otherCluster: true, want: "10.0.0.1/32 100.64.0.6/32", warnings: 1},
		"published by another driver":   {prepare: publish(otherDriver, "NODE", "n1", "100.64.0.6/32"), want: "10.0.0.1/32", warnings: 1},
		"published by a controller":     {prepare: publish(driverName, "CONTROLLER", "n1", "10.244.0.9/32"), want: "10.0.0.1/32", warnings: 1},
		"published, but no address":     {prepare: publish(driverName, "NODE", "n1", "node-1"), refusal: `"node-1"`},
		"stated":                        {stated: []string{" N1 = fd00::1", "n1=10.9.1.0/24", "n1=::ffff:10.9.0.1"}, want: "10.0.0.1/32 10.9.0.1/32 10.9.1.0/24 fd00::1/128"},
		"InternalIP stated":             {stated: []string{"internalip"}, want: "10.0.0.1/32"},
		"nothing":                       {want: "10.0.0.1/32", warnings: 1},
		"no CRD":                        {prepare: fail(apierrors.NewNotFound(fenceaddress.Nodes.GroupResource(), "")), want: "10.0.0.1/32", warnings: 1},
		"no permission":                 {prepare: fail(errForbidden), want: "10.0.0.1/32", warnings: 1},
		"no answer":                     {prepare: fail(errors.New("unavailable")), refusal: "unavailable"},
		"no answer, but stated":         {prepare: fail(errors.New("unavailable")), stated: []string{"n1=10.9.0.1"}, want: "10.0.0.1/32 10.9.0.1/32"},
		"n2 is seen at its InternalIP":  {prepare: publish(driverName, "NODE", "n2", "10.0.0.2/32"), want: "10.0.0.1/32", warnings: 1},
		"n2 is seen at another address": {prepare: publish(driverName, "NODE", "n2", "100.64.0.7/32"), refusal: "--fence-addresses=n1=ADDRESS"},
		"n2 is stated":                  {stated: []string{"n2=10.9.0.2"}, refusal: "--fence-addresses=n1=ADDRESS"},
		"n2 is the stated exception":    {stated: []string{"n2=10.9.0.2", "InternalIP"}, want: "10.0.0.1/32"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.addNode("n2", "10.0.0.2")
				f.start(c.stated...)
				if c.prepare != nil {
					c.prepare(f)
				}
				if c.refusal != "" {
					f.wantRefusal("a", c.refusal)
					f.wantCalls()
					return
				}
				pv, cluster := "a", "one"
				if c.otherCluster {
					pv, cluster = "c", "two"
				}
				f.mustFence(pv)
				f.wantCalls("fence [" + c.want + "] map[clusterID:" + cluster + "] map[key:k] recorded")
				f.wantEvents(c.warnings, ReasonAddressesAssumed, "node n1")
			})
		})
	}
}

// The controller of csi-addons deletes the CSIAddonsNode of a node that it cannot reach.
func TestPublishedAddressesOutliveTheirObject(t *testing.T) {
	for boot, want := range map[string]string{"boot-1": "10.0.0.1/32 100.64.0.6/32", "boot-2": "10.0.0.1/32"} {
		run(t, func(f *fixture) {
			f.publish(driverName, "NODE", "n1", "100.64.0.6/32")
			advance(2 * time.Minute)
			if err := f.dynamic.Tracker().Delete(fenceaddress.Nodes, "rook", driverName+"NODEn1"); err != nil {
				f.t.Fatal(err)
			}
			f.changeNode(machine("machine-n1", boot))
			advance(time.Hour)
			f.mustFence("a")
			f.wantCalls("fence [" + want + "] map[clusterID:one] map[key:k] recorded")
		})
	}
}

// The first leader has recorded the published address, but its call has failed.
func TestNewLeaderBlocksTheRecordedAddresses(t *testing.T) {
	for name, stated := range map[string][]string{"nothing": nil, "InternalIP": {"InternalIP"}, "another node": {"n2=10.9.0.2"}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.addNode("n2", "10.0.0.2")
				f.publish(driverName, "NODE", "n1", "100.64.0.6/32")
				f.err = errors.New("unavailable")
				f.wantRefusal("a", "unavailable")
				if err := f.dynamic.Tracker().Delete(fenceaddress.Nodes, "rook", driverName+"NODEn1"); err != nil {
					f.t.Fatal(err)
				}
				f.err, f.calls = nil, nil
				f.start(stated...)
				f.mustFence("a")
				f.wantCalls("fence [10.0.0.1/32 100.64.0.6/32] map[clusterID:one] map[key:k] recorded")
			})
		})
	}
}

func TestAssumedAddressesAreReportedAtTheStart(t *testing.T) {
	run(t, func(f *fixture) {
		advance(time.Hour)
		f.wantEvents(1, ReasonAddressesAssumed, "--fence-addresses")
		f.start("InternalIP")
		f.wantEvents(0, ReasonAddressesAssumed, "")
		f.publish(driverName, "NODE", "n1", "100.64.0.6/32")
		f.start()
		f.wantEvents(1, ReasonAddressesAssumed, "node monitor")
		f.report("n1", `"bootID":"boot-1","interfaces":["100.64.0.6"]`)
		f.start()
		f.wantEvents(0, ReasonAddressesAssumed, "")
		f.dynamic.PrependReactor("list", "*", failWith(errForbidden))
		f.start()
		f.wantEvents(1, ReasonAddressesAssumed, "no role")
	})
}

func TestAddressOfALiveNodeIsNotFenced(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(*fixture)
		refused bool
	}{
		"Ready":               {func(f *fixture) { f.addNode("n2", "10.0.0.1") }, true},
		"not Ready, responds": {func(f *fixture) { f.addNode("n2", "10.0.0.1", ready(v1.ConditionFalse)) }, true},
		"in a stated range":   {func(f *fixture) { f.addNode("n2", "10.0.0.2"); f.start("n1=10.0.0.0/24") }, true},
		"behind one NAT": {func(f *fixture) {
			f.addNode("n2", "10.0.0.2")
			f.publish(driverName, "NODE", "n1", "192.0.2.1/32")
			f.publish(driverName, "NODE", "n2", "192.0.2.1/32")
		}, true},
		"dead too": {func(f *fixture) { f.addNode("n2", "10.0.0.1", ready(v1.ConditionUnknown)) }, false},
		"dead by its Lease": {func(f *fixture) {
			f.addNode("n2", "10.0.0.1")
			f.fencer.cfg.NodeFailed = func(context.Context, string) (bool, error) { return true, nil }
		}, false},
		"the storage sees others": {func(f *fixture) { f.addNode("n2", "10.0.0.1"); f.start("n1=10.9.0.1", "n2=10.9.0.2") }, false},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				c.prepare(f)
				if !c.refused {
					f.mustFence("a")
					return
				}
				f.wantRefusal("a", "node n2")
				f.wantCalls()
				f.wantHeld("n2", false)
			})
		})
	}
}

func TestBadAddressesAreRefused(t *testing.T) {
	for _, entry := range []string{"false", "none", "10.0.0.1", "n1=", "=10.0.0.1", "n1=node-1", "n1=10.0.0.1/33", "n1=0.0.0.0/0", "n1=10.0.0.1/24", "n_1=10.0.0.1"} {
		if _, err := ParseAddresses([]string{"InternalIP", entry}); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", entry)) {
			t.Errorf("ParseAddresses(%q) = %v, want an error that names it", entry, err)
		}
	}
}

func TestFenceNeedsMoreThanASampleOfTheAddresses(t *testing.T) {
	run(t, func(f *fixture) {
		f.start()
		source := fakeapi.Get[v1.PersistentVolume](f.client, "", "a").Spec.CSI
		f.publish(driverName, "NODE", "n1", "10.0.0.1")
		advance(2 * time.Minute)
		if f.fencer.Reaches(f.node(), source) == nil {
			f.t.Error("a sample is enough")
		}
		f.report("n1", `"bootID":"boot-1","interfaces":["10.0.0.1"]`)
		if err := f.fencer.Reaches(f.node(), source); err != nil {
			f.t.Error(err)
		}
	})
}
