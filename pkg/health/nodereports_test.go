package health

import (
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/fakeapi"
)

var noDevice = &volume.Condition{Kind: volume.Inaccessible, Reason: "DeviceOffline", Message: "the block device is offline"}

// monitorSays has the node monitor of n1 write a report.
func (r *rig) monitorSays(volumes ...volume.VolumeReport) {
	r.t.Helper()
	r.write(volume.NodeReport{Volumes: volumes})
}

func (r *rig) write(report volume.NodeReport) {
	r.t.Helper()
	report.Time = metav1.NowMicro()
	value, err := report.Encode()
	r.must(err)
	fakeapi.Edit(r.client, "", "n1", func(node *storagev1.CSINode) {
		node.Annotations = map[string]string{volume.NodeReportKey(driver): value}
	})
	r.settle()
}

// waitRenewing lets time pass in which the kubelet renews its Lease.
func (r *rig) waitRenewing(d time.Duration) {
	for ; d > 0; d -= 10 * time.Second {
		r.renew("n1")
		time.Sleep(min(d, 10*time.Second))
	}
	r.settle()
}

func TestNodeMonitorReportsAVolume(t *testing.T) {
	run(t, nil, world(), func(r *rig) {
		r.renew("n1")
		fails := volume.VolumeReport{Handles: []volume.Handle{"vol", "unheard-of"}, Condition: noDevice}
		r.monitorSays(fails)
		r.wantVerdicts(unconfirmedOnN1)
		r.waitRenewing(DefaultConfirmAfter + time.Second)
		r.wantVerdicts(confirmedOnN1)
		r.wantEvents("Warning VolumeConditionAbnormal The volume is inaccessible from node n1 (DeviceOffline): the block device is offline.")
		r.monitorSays(volume.VolumeReport{Handles: []volume.Handle{"vol"}})
		r.wantVerdicts()
		r.wantEvents("Normal VolumeConditionNormal The volume is healthy again from node n1")
	})
}

// The kubelet lives, but the node monitor does not: what it has reported is not acted on any
// more, until it reports again.
func TestNodeMonitorStops(t *testing.T) {
	run(t, nil, world(), func(r *rig) {
		fails := volume.VolumeReport{Handles: []volume.Handle{"vol"}, Condition: noDevice}
		r.renew("n1")
		r.monitorSays(fails)
		r.waitRenewing(time.Minute)
		r.monitorSays(fails)
		r.waitRenewing(reportGrace - time.Second)
		r.wantVerdicts(confirmedOnN1)
		r.events()
		r.waitRenewing(10 * time.Second)
		r.wantVerdicts(unconfirmedOnN1)
		r.wantMetric("ha_sidecar_health_unconfirmed{waiting_for=report} 1")
		r.monitorSays(fails)
		r.wantVerdicts(confirmedOnN1)
	})
}

// A leader that has just started cannot know how old a report is, before it is renewed.
func TestNodeMonitorReportedBeforeTheLeaderStarted(t *testing.T) {
	old, err := volume.NodeReport{Time: metav1.NewMicroTime(t0), Volumes: []volume.VolumeReport{{Handles: []volume.Handle{"vol"}, Condition: noDevice}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	objects := world()
	for _, obj := range objects {
		if node, ok := obj.(*storagev1.CSINode); ok {
			node.Annotations = map[string]string{volume.NodeReportKey(driver): old}
		}
	}
	run(t, nil, objects, func(r *rig) {
		r.waitRenewing(10 * time.Minute)
		r.wantVerdicts(unconfirmedOnN1)
		r.wantEvents("the node monitor no longer renews its report", EventNotMonitored)
		r.monitorSays(volume.VolumeReport{Handles: []volume.Handle{"vol"}, Condition: noDevice})
		r.wantVerdicts(confirmedOnN1)
	})
}

// The storage fails for all nodes, and their monitors notice one after the other: no failure is
// confirmed before each of them has had the time to report it.
func TestNodeMonitorsReportOneAfterTheOther(t *testing.T) {
	run(t, nil, world(), func(r *rig) {
		r.renew("n1")
		r.write(volume.NodeReport{
			Interval: metav1.Duration{Duration: 20 * time.Second},
			Volumes:  []volume.VolumeReport{{Handles: []volume.Handle{"vol"}, Condition: noDevice}},
		})
		r.waitRenewing(20 * time.Second)
		r.wantVerdicts(unconfirmedOnN1)
		r.waitRenewing(10 * time.Second)
		r.wantVerdicts(confirmedOnN1)
	})
}

func TestNodeMonitorReportsACleanVolume(t *testing.T) {
	run(t, nil, world(), func(r *rig) {
		held := t0.Add(time.Hour)
		r.write(volume.NodeReport{Clean: []volume.CleanVolume{{Handle: "vol", HeldSince: metav1.NewTime(held)}}})
		if !r.monitor.Clean("vol", "n1", held) {
			t.Error("the volume is not clean, as was reported")
		}
		for name, clean := range map[string]bool{
			"of another hold":   r.monitor.Clean("vol", "n1", held.Add(time.Second)),
			"on another node":   r.monitor.Clean("vol", "n2", held),
			"of another volume": r.monitor.Clean("vol-2", "n1", held),
		} {
			if clean {
				t.Errorf("a report %s counts", name)
			}
		}
	})
}
