package networkfence

import (
	"errors"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const configMap = "ha-sidecar-fences-" + driverName

func (f *fixture) wantStored(want int) {
	f.t.Helper()
	var data map[string]string
	if cm := fakeapi.Get[v1.ConfigMap](f.client, namespace, configMap); cm != nil {
		data = cm.Data
	}
	if len(data) != want {
		f.t.Errorf("stored fences: %v, want %d", data, want)
	}
}

func (f *fixture) editConfigMap(edit func(*v1.ConfigMap)) {
	f.t.Helper()
	if fakeapi.Get[v1.ConfigMap](f.client, namespace, configMap) == nil {
		f.t.Fatal("there is no ConfigMap")
	}
	fakeapi.Edit(f.client, namespace, configMap, edit)
	advance(2 * time.Minute)
}

func (f *fixture) declareOff(names string) {
	f.t.Helper()
	f.editConfigMap(func(cm *v1.ConfigMap) { metav1.SetMetaDataAnnotation(&cm.ObjectMeta, annotationMachineOff, names) })
}

func TestDeletedNodeIsReported(t *testing.T) {
	for fenced, want := range map[bool]int{true: 1, false: 0} {
		run(t, func(f *fixture) {
			if fenced {
				f.mustFence("a")
			}
			f.deleteNode()
			f.wantEvents(want, ReasonNodeDeleted, "10.0.0.1/32")
			if err := f.fencer.Unfence(f.t.Context(), "n1"); err != nil {
				f.t.Errorf("Unfence() = %v", err)
			}
			f.wantLifted(false)
		})
	}
}

func TestNewNodeWithTheAddressOfADeletedNode(t *testing.T) {
	for name, c := range map[string]struct {
		node, machine, boot string
		lifted              bool
	}{
		"another machine":                 {"n2", "machine-n2", "boot-2", false},
		"another machine of that name":    {"n1", "machine-n2", "boot-2", false},
		"a clone":                         {"n2", "machine-n1", "boot-2", false},
		"the machine, without a reboot":   {"n1", "machine-n1", "boot-1", false},
		"the machine, without its bootID": {"n1", "machine-n1", "", false},
		"the machine, rebooted":           {"n1", "machine-n1", "boot-2", true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.mustFence("a")
				f.deleteNode()
				f.start()
				f.addNode("bystander", "10.0.0.3")
				f.addNode(c.node, "10.0.0.1", machine(c.machine, c.boot))
				f.wantHeld("bystander", false)
				f.wantHeld(c.node, true)
				advance(time.Hour)
				f.wantEvents(1, ReasonAddressFenced, "10.0.0.1/32")
				f.wantLifted(c.lifted)
				if !c.lifted {
					f.wantWait(c.node, "kubectl -n csi annotate configmap "+configMap+" ha-sidecar.io/machine-off=n1")
					f.declareOff("n1")
				}
				f.wantEvents(map[bool]int{false: 1}[c.lifted], ReasonLifted, "10.0.0.1/32")
				f.mustRelease(c.node)
				f.wantCalls("fence [10.0.0.1/32] map[clusterID:one] map[key:k] recorded", "unfence [10.0.0.1/32] map[clusterID:one] map[key:k] not recorded")
				f.wantHeld(c.node, false)
				f.wantStored(0)
			})
		})
	}
}

// The machine registers under a new name, and its old Node never reboots.
func TestNewNodeWithTheAddressOfAFencedNode(t *testing.T) {
	run(t, func(f *fixture) {
		f.publish(driverName, "NODE", "n1", "100.64.0.6/32")
		f.mustFence("a")
		f.addNode("n2", "10.0.0.2")
		f.publish(driverName, "NODE", "n2", "100.64.0.6/32")
		advance(2 * time.Minute)
		f.wantHeld("n2", true)
		f.wantWait("n2", "node n1")
		f.mustRelease("n1")
		f.mustRelease("n2")
		f.wantHeld("n2", false)
	})
}

// hacontroller copies the hold and the record to a new Node of the same name, and may find that node clean of
// this driver's volumes. Another driver's record is gone with the old Node.
func TestRestoredHoldEndsOnlyWithTheOldBoot(t *testing.T) {
	for _, c := range []struct {
		machine, boot string
		lifted        bool
	}{{"machine-n1", "boot-2", true}, {"machine-n1", "boot-1", false}, {"machine-n2", "boot-2", false}} {
		run(t, func(f *fixture) {
			f.mustFence("a")
			f.deleteNode()
			f.addNode("n1", "10.0.0.1", machine(c.machine, c.boot), annotated(driverName, recordV1), tainted(volume.HoldKey(driverName), ""))
			_ = f.fencer.Unfence(f.t.Context(), "n1") // it may wait for the stored fence to be lifted
			advance(time.Minute)
			f.wantLifted(c.lifted)
			if !c.lifted {
				f.wantWait("n1", "machine-off=n1")
				f.declareOff("n1")
			}
			f.mustRelease("n1")
			f.wantStored(0)
		})
	}
}

func TestNodeThatWasOffWhenItWasDeletedIsLifted(t *testing.T) {
	for value, lifted := range map[string]bool{"nodeshutdown": true, volume.OutOfServiceValue: false} {
		run(t, func(f *fixture) {
			f.mustFence("a")
			f.changeNode(tainted(v1.TaintNodeOutOfService, value))
			advance(time.Hour)
			f.wantLifted(false)
			f.deleteNode()
			f.wantLifted(lifted)
		})
	}
}

func TestMachineOffNamesADeletedNode(t *testing.T) {
	run(t, func(f *fixture) {
		f.mustFence("a")
		f.declareOff("n1")
		f.wantEvents(1, ReasonMachineOffIgnored, `"n1"`)
		f.deleteNode()
		for _, value := range []string{"false", "no", "0", "off", "true", "", "n2"} {
			f.declareOff(value)
			f.wantEvents(1, ReasonMachineOffIgnored, `"`+value+`"`)
		}
		f.wantLifted(false)
		f.declareOff("n2, N1")
		f.wantLifted(true)
	})
}

// A machine that starts again would run the pods that are still bound to its name.
func TestDeletedNodeIsLiftedAfterItsFailover(t *testing.T) {
	run(t, func(f *fixture) {
		va := attachment("a")
		va.Name, va.Annotations = "va", map[string]string{volume.AnnotationFenced: "{}"}
		f.client.Add(va)
		f.mustFence("a")
		f.deleteNode()
		f.declareOff("n1")
		f.wantLifted(false)
		fakeapi.Delete[storagev1.VolumeAttachment](f.client, "", "va")
		advance(time.Minute)
		f.wantLifted(true)
	})
}

func TestFailedLiftOfADeletedNodeIsRetried(t *testing.T) {
	run(t, func(f *fixture) {
		f.mustFence("a")
		f.deleteNode()
		f.err = errors.New("access denied")
		f.declareOff("n1")
		f.wantEvents(1, ReasonLiftFailed, "access denied")
		f.wantStored(1)
		f.stop()
		f.err = nil
		f.start()
		advance(2 * time.Minute)
		f.wantStored(0)
	})
}

func TestFenceWorksWithoutItsConfigMap(t *testing.T) {
	run(t, func(f *fixture) {
		f.client.PrependReactor("*", "configmaps", failWith(errForbidden))
		f.mustFence("a")
		f.wantEvents(1, ReasonNotStored, configMap)
		f.mustRelease("n1")
		f.wantLifted(true)
	})
}

func TestUnreadableConfigMapLiftsNothing(t *testing.T) {
	run(t, func(f *fixture) {
		f.mustFence("a")
		f.editConfigMap(func(cm *v1.ConfigMap) { cm.Data["edited"] = "{" })
		f.mustFence("c")
		if err := f.release("n1"); err == nil {
			f.t.Error("Unfence() = nil")
		}
		f.wantLifted(false)
	})
}
