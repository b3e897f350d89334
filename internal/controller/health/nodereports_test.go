package health

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var noDevice = &volume.Condition{Kind: volume.Inaccessible, Reason: "DeviceOffline", Message: "the block device is offline"}

// monitorReports has the node monitor of n1 write a report.
func (r *fixture) monitorReports(volumes ...volume.VolumeReport) {
	r.t.Helper()
	r.write(volume.NodeReport{Volumes: volumes})
}

func (r *fixture) write(report volume.NodeReport) {
	r.t.Helper()
	report.Time = metav1.NowMicro()
	value, err := report.Encode()
	r.must(err)
	fakeapi.Edit(r.client, "", "n1", func(node *storagev1.CSINode) {
		node.Annotations = map[string]string{volume.NodeReportKey(r.monitor.cfg.Drivers.Name()): value}
	})
	r.flush()
}

func TestNodeMonitorReportsAVolume(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.renew("n1")
		fails := volume.VolumeReport{Handles: []volume.Handle{"vol", "unheard-of"}, Condition: noDevice}
		r.monitorReports(fails)
		r.wantVerdicts(unconfirmedOnN1)
		r.waitRenewing(DefaultConfirmAfter + time.Second)
		r.wantVerdicts(confirmedOnN1)
		r.wantEvents("Warning VolumeConditionAbnormal The volume is inaccessible from node n1 (DeviceOffline): the block device is offline.")
		r.monitorReports(volume.VolumeReport{Handles: []volume.Handle{"vol"}})
		r.wantVerdicts()
		r.wantEvents("Normal VolumeConditionNormal The volume is healthy again from node n1")
	})
}

// The report of a stopped node monitor is not acted on, even though the kubelet is alive.
func TestNodeMonitorStops(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		fails := volume.VolumeReport{Handles: []volume.Handle{"vol"}, Condition: noDevice}
		r.renew("n1")
		r.monitorReports(fails)
		r.waitRenewing(time.Minute)
		r.monitorReports(fails)
		r.waitRenewing(reportGrace - time.Second)
		r.wantVerdicts(confirmedOnN1)
		r.events()
		r.waitRenewing(10 * time.Second)
		r.wantVerdicts(unconfirmedOnN1)
		r.wantMetric("ha_sidecar_health_unconfirmed{waiting_for=report} 1")
		r.monitorReports(fails)
		r.wantVerdicts(confirmedOnN1)
	})
}

// A leader that has just started cannot know how old a report is, before it is renewed.
func TestNodeMonitorReportedBeforeTheLeaderStarted(t *testing.T) {
	old, err := volume.NodeReport{Time: metav1.NewMicroTime(t0), Volumes: []volume.VolumeReport{{Handles: []volume.Handle{"vol"}, Condition: noDevice}}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	objects := baseObjects()
	for _, obj := range objects {
		if node, ok := obj.(*storagev1.CSINode); ok {
			node.Annotations = map[string]string{volume.NodeReportKey(driver): old}
		}
	}
	run(t, nil, objects, func(r *fixture) {
		r.waitRenewing(10 * time.Minute)
		r.wantVerdicts(unconfirmedOnN1)
		r.wantEvents("the node monitor no longer renews its report", EventNotMonitored)
		r.monitorReports(volume.VolumeReport{Handles: []volume.Handle{"vol"}, Condition: noDevice})
		r.wantVerdicts(confirmedOnN1)
	})
}

// The storage fails for all nodes, and their monitors notice one after the other: no failure is
// confirmed before each of them has had the time to report it.
func TestNodeMonitorsReportOneAfterTheOther(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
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
	run(t, nil, baseObjects(), func(r *fixture) {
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

func monitorPod(ready bool) *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "csi", Name: "monitor"},
		Status:     v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{Name: "driver"}, {Name: monitorContainer, Ready: ready}}},
	}
}

func TestNodeIsNotMonitored(t *testing.T) {
	withoutDriver := &storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: "other"}}
	for name, tc := range map[string]struct {
		objects []runtime.Object
		report  *volume.NodeReport
		nodes   string
		events  []string
	}{
		"at rest":                    {[]runtime.Object{monitorPod(true), withoutDriver}, &volume.NodeReport{Pod: "csi/monitor"}, "0", nil},
		"outside a pod":              {nil, &volume.NodeReport{}, "0", nil},
		"a cluster without monitors": {nil, nil, "1", nil},
		"killed or hung":             {[]runtime.Object{monitorPod(false)}, &volume.NodeReport{Pod: "csi/monitor"}, "1", []string{"in pod csi/monitor is not ready"}},
		"its pod deleted":            {nil, &volume.NodeReport{Pod: "csi/monitor"}, "1", []string{"pod is gone"}},
		"never had a token":          {[]runtime.Object{newCSINode("n2")}, &volume.NodeReport{}, "1", []string{"no node monitor has reported"}},
		"stopped during a failure": {
			nil, &volume.NodeReport{Volumes: []volume.VolumeReport{{Handles: []volume.Handle{"other"}, Condition: noDevice}}},
			"1", []string{"does not renew its report"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, baseObjects(tc.objects...), func(r *fixture) {
				if tc.report != nil {
					r.write(*tc.report)
				}
				r.waitRenewing(unmonitoredAfter)
				r.wantEvents()
				r.waitRenewing(10 * time.Minute)
				r.wantEvents(tc.events...)
				r.wantMetric("ha_sidecar_health_unmonitored_nodes{} " + tc.nodes)
				why := r.monitor.Unmonitored("n1") + r.monitor.Unmonitored("n2") + r.monitor.Unmonitored("other")
				if (why == "") != (tc.nodes == "0") || !strings.Contains(why, strings.Join(tc.events, "")) {
					t.Errorf("Unmonitored says %q", why)
				}
			})
		})
	}
}

func TestVolumeConditionOfTheNodePluginNamesItsNode(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.confirmReport(volume.VolumeReport{Handles: []volume.Handle{"vol"}, Condition: &volume.Condition{Kind: volume.Abnormal}})
		r.wantEvents("degraded from node n1. The driver does not report what is wrong. ")
	})
}

func TestVerdictKnowsANetworkFilesystemFromTheNodeMonitor(t *testing.T) {
	for _, onNetwork := range []bool{false, true} {
		run(t, nil, baseObjects(), func(r *fixture) {
			stale := &volume.Condition{Kind: volume.Damaged, Reason: "MountBroken", OnNetwork: onNetwork, OnDisk: !onNetwork}
			r.setPod(newPod("p", "n1", "pv", pathsLost)) // another source does not hide it
			r.confirmReport(volume.VolumeReport{Handles: []volume.Handle{"vol"}, Condition: stale})
			r.wantVerdicts(confirmedOnN1)
			if got := r.monitor.Verdicts()[0].OnDisk; got == onNetwork {
				t.Errorf("OnDisk is %v", got)
			}
			if got := r.monitor.Verdicts()[0].OnNetwork; got != onNetwork {
				t.Errorf("OnNetwork is %v, want %v", got, onNetwork)
			}
		})
	}
}
