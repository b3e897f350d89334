package nodemonitor

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestAFailureIsReportedOnceItIsRepeated(t *testing.T) {
	run(t, []volume.Handle{"a", "b", "c"}, func(s *fixture) {
		s.wantVolumes("at the start")
		s.set(func() { s.results["a"], s.results["b"] = offlineDevice, offlineDevice })
		s.sleep(DefaultInterval)
		s.wantVolumes("after one error")
		s.sleep(repeated)
		s.wantVolumes("after two", failingReport(offlineDevice, "a", "b"))
		s.set(func() { s.results["a"] = nil })
		s.sleep(repeated)
		s.wantVolumes("after a recovery",
			failingReport(offlineDevice, "b"), recoveredReport("a"))
		s.set(func() { s.results["b"] = nil })
		s.sleep(keepRecovered + DefaultInterval)
		s.wantVolumes("long after all have recovered")
	})
}

func TestReportNamesNetworkFilesystems(t *testing.T) {
	run(t, []volume.Handle{"a", "b", "c"}, func(s *fixture) {
		s.set(func() { s.fsTypes = map[volume.Handle]string{"a": "nfs4", "b": "ext4", "c": "cifs"} })
		s.sleep(2 * DefaultInterval)
		s.set(func() { s.results["a"], s.results["b"], s.results["c"] = readOnly, readOnly, readOnly })
		s.sleep(DefaultInterval + repeated)
		onNetwork, onDisk := *readOnly, *readOnly
		onNetwork.OnNetwork, onDisk.OnDisk = true, true
		s.wantVolumes("after the failure", failingReport(&onNetwork, "a", "c"), failingReport(&onDisk, "b"))
		if short := withoutMessages(s.report()).Volumes; !short[0].Condition.OnNetwork || !short[1].Condition.OnDisk {
			t.Error("a report that is shortened loses it")
		}
	})
}

func TestDisksOfAnEarlierBootStayInTheReport(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.fsTypes = map[volume.Handle]string{"a": "ext4", "b": "ext4"} })
		s.sleep(time.Minute)

		s.stop()
		s.set(func() { s.results = map[volume.Handle]*volume.Condition{"b": nil} })
		s.start()
		s.sleep(time.Minute)
		if got, want := s.report().Disks, []string{volume.DiskID(driver, "b"), volume.DiskID(driver, "a")}; !slices.Equal(got, want) {
			t.Errorf("the disks are %q, want %q", got, want)
		}
	})
}

func TestReportNamesTheDisksThatWork(t *testing.T) {
	run(t, []volume.Handle{"a", "b"}, func(s *fixture) {
		s.set(func() { s.fsTypes = map[volume.Handle]string{"a": "nfs4", "b": "ext4"} })
		s.sleep(holdPollWindow + time.Minute)
		if got, want := s.report().Disks, []string{volume.DiskID(driver, "b")}; !slices.Equal(got, want) {
			t.Errorf("the disks are %q, want %q", got, want)
		}

		s.client.ClearActions()
		s.sleep(time.Hour)
		if actions := s.client.Actions(); len(actions) > 0 {
			t.Errorf("requests while nothing has changed: %v", actions)
		}
	})
}

func TestOneErrorAloneIsNotReported(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		for range 5 {
			s.set(func() { s.once["a"] = true })
			s.sleep(2 * DefaultInterval)
			s.wantVolumes("after a single error")
		}
	})
}

// A volume that is merely slow is not reported, one that hangs is, and is not checked again
// before the first check has returned.
func TestAVolumeThatDoesNotRespond(t *testing.T) {
	run(t, []volume.Handle{"slow", "hangs"}, func(s *fixture) {
		slow, hangs := make(chan struct{}), make(chan struct{})
		s.set(func() { s.hanging["slow"], s.hanging["hangs"] = slow, hangs })
		s.sleep(DefaultInterval)
		s.sleep(10 * time.Second)
		s.set(func() { delete(s.hanging, "slow") })
		close(slow)
		s.sleep(time.Hour)
		s.wantVolumes("after an hour", failingReport(notResponding(DefaultTimeout), "hangs"))
		s.set(func() {
			if n := s.checks["hangs"]; n != 2 {
				t.Errorf("the volume was checked %d times, want once before it hung and once more", n)
			}
			delete(s.hanging, "hangs")
		})
		close(hangs)
		s.sleep(time.Second)
		s.wantVolumes("after it has responded", recoveredReport("hangs"))
	})
}

// The check of the old mount never returns, and a new one works.
func TestAVolumeIsMountedAgain(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		hangs := make(chan struct{})
		defer close(hangs)
		s.set(func() { s.hanging["a"] = hangs })
		s.sleep(DefaultInterval + DefaultTimeout + time.Second)
		s.wantVolumes("while it hangs", failingReport(notResponding(DefaultTimeout), "a"))
		s.set(func() { delete(s.hanging, "a"); s.mounts["a"]++ })
		s.sleep(time.Hour)
		s.wantVolumes("once it is mounted again")
	})
}

// The check began before the driver mounted again, so it knew of no container with the dead mount. The
// kernel gives the new mount the old one's ID.
func TestAResultFromBeforeARemountIsNoRecovery(t *testing.T) {
	s, now := newStates(volume.OneDriver(driver), DefaultInterval, DefaultTimeout), time.Now()
	mount := func(minor int) {
		s.update(map[volume.Handle][]target{"a": {{path: "/a", mount: &mountinfo.Info{ID: 7, Minor: minor}}}}, now)
	}
	s.inherit(volume.NodeReport{Volumes: []volume.VolumeReport{failingReport(readOnly, "a")}})
	mount(50)
	checked := s.start(now)["a"]
	mount(51)
	s.finish(result{handle: "a", checked: checked}, now)
	if diff := cmp.Diff([]volume.VolumeReport{failingReport(readOnly, "a")}, s.report(now)); diff != "" {
		t.Errorf("the report differs (-want +got):\n%s", diff)
	}
}

// Listing is expensive, so it must not be repeated for each volume.
func TestManyVolumesRecoverAtOnce(t *testing.T) {
	handles := manyHandles()
	run(t, handles, func(s *fixture) {
		set := func(c *volume.Condition) {
			s.set(func() {
				s.finds = 0
				for _, handle := range handles {
					s.results[handle] = c
				}
			})
		}
		set(offlineDevice)
		s.sleep(DefaultInterval + repeated)
		s.wantVolumes("while all fail", volume.VolumeReport{Handles: handles, Condition: offlineDevice})
		set(nil)
		s.sleep(5 * time.Second)
		s.wantVolumes("once all are healthy", volume.VolumeReport{Handles: handles})
		s.set(func() {
			if s.finds > 6 {
				t.Errorf("the volumes were listed %d times in 5 s", s.finds)
			}
		})
	})
}

// A driver has a long message of its own for each volume: more than an annotation holds.
func TestLongMessagesAreLeftOut(t *testing.T) {
	handles := manyHandles()
	run(t, handles, func(s *fixture) {
		s.set(func() {
			for _, handle := range handles {
				s.results[handle] = failing("PathsLost", string(handle)+strings.Repeat(" no path", 100))
			}
		})
		s.sleep(DefaultInterval + repeated)
		reported := s.report().Volumes
		if countFailing(reported) != len(handles) || reported[0].Condition.Reason != "PathsLost" || reported[0].Condition.Message != "" {
			t.Errorf("%d volumes are reported, the first as %+v", countFailing(reported), reported[0])
		}
	})
}

// Unmounting a damaged volume is a recovery. Any other failure just drops out of the report.
func TestAFailedVolumeIsUnmounted(t *testing.T) {
	run(t, []volume.Handle{"damaged", "offline"}, func(s *fixture) {
		s.set(func() { s.results["damaged"], s.results["offline"] = readOnly, offlineDevice })
		s.sleep(DefaultInterval + repeated)
		s.set(func() { clear(s.results) })
		s.sleep(DefaultInterval)
		s.wantVolumes("once both are unmounted", recoveredReport("damaged"))
	})
}

func TestANewMountOfAFailedVolumeIsARecovery(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.results["a"] = offlineDevice })
		s.sleep(DefaultInterval + repeated)
		s.set(func() { clear(s.results) })
		s.sleep(time.Minute)

		s.set(func() { s.results["a"] = nil })
		s.sleep(DefaultInterval + repeated)
		s.wantVolumes("once the new mount has passed a check", recoveredReport("a"))
	})
}

// A pod that came back before the volume is unstaged would get the broken mount again.
func TestADamagedMountIsReportedUntilItIsUnstaged(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.results["a"], s.remains["a"] = readOnly, true })
		s.sleep(DefaultInterval + repeated)
		s.set(func() { clear(s.results) })
		s.sleep(time.Minute)
		s.stop()
		s.start()
		s.sleep(time.Hour)
		s.wantVolumes("without a pod, also after a restart", failingReport(readOnly, "a"))
		s.set(func() { clear(s.remains) })
		s.sleep(DefaultInterval)
		s.wantVolumes("once it is unstaged", recoveredReport("a"))
	})
}

func TestSlowProbesDoNotAddUp(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.latency = 10 * time.Second })
		s.sleep(2 * time.Minute)
		s.set(func() { s.latency = 0 })
		s.sleep(time.Minute)
		s.wantVolumes("after slow storage")
	})
}

func TestAVolumeRecoversWhileNoMonitorRuns(t *testing.T) {
	run(t, []volume.Handle{"a", "b"}, func(s *fixture) {
		s.set(func() { s.results["a"] = offlineDevice })
		s.sleep(DefaultInterval + repeated)
		s.stop()
		s.set(func() { s.results["a"] = nil })
		var failed atomic.Bool
		s.client.PrependReactor("get", "csinodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return !failed.Swap(true), nil, errors.New("the API server is down")
		})
		s.start()
		s.sleep(DefaultInterval + repeated)
		s.wantVolumes("after the restart", recoveredReport("a"))
	})
}

func TestAnUnmountAfterARestartIsNoRecovery(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.results["a"] = offlineDevice })
		s.sleep(DefaultInterval + repeated)
		s.stop()
		s.set(func() { s.latency = tick })
		s.start()
		s.sleep(tick)
		s.set(func() { clear(s.results) })
		s.sleep(time.Minute)
		s.wantVolumes("unmounted during its first check")
	})
}

// A remount on this node no longer helps. The writer has seen errors, so it is no mere stall either.
func TestAHangOutweighsDamage(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.results["a"] = readOnly })
		s.sleep(DefaultInterval + repeated)
		hang := make(chan struct{})
		defer close(hang)
		s.set(func() { s.hanging["a"] = hang })
		s.sleep(time.Minute)
		s.wantVolumes("while it hangs", failingReport(failing(readOnly.Reason, readOnly.Message), "a"))
	})
}

// An iSCSI outage that outlasts replacement_timeout, and leaves a dead ext4 behind.
func TestAnOutageKeepsItsFirstError(t *testing.T) {
	readFails := failing(ReasonDeviceFails, "reading from the block device fails")
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		for _, step := range []struct{ found, want *volume.Condition }{
			{queuedIO, queuedIO},
			{readFails, readFails},
			{offlineDevice, readFails},
			{queuedIO, readFails},
			{readOnly, readOnly},
			{damaged(ReasonMountBroken, "the filesystem was shut down"), readOnly},
		} {
			s.set(func() { s.results["a"] = step.found })
			s.sleep(DefaultInterval + repeated)
			s.wantVolumes("after "+step.found.Reason, failingReport(step.want, "a"))
		}
	})
}

// The leader acts on an error in seconds, so one failed read during a takeover must not end its patience.
func TestOneErrorDoesNotEndAStall(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.results["a"] = queuedIO })
		s.sleep(DefaultInterval + repeated)
		s.client.ClearActions()
		s.set(func() { s.once["a"] = true })
		s.sleep(DefaultInterval)
		s.wantVolumes("after a single error", failingReport(queuedIO, "a"))
		if actions := s.client.Actions(); len(actions) > 0 {
			t.Errorf("the report was written meanwhile: %v", actions)
		}
	})
}

func TestAHangThatEndsInErrorsIsAnError(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		hang := make(chan struct{})
		s.set(func() { s.hanging["a"] = hang })
		s.sleep(time.Minute)
		s.wantVolumes("while it hangs", failingReport(notResponding(DefaultTimeout), "a"))
		s.set(func() { s.results["a"] = offlineDevice })
		close(hang)
		s.sleep(2 * repeated)
		s.wantVolumes("once it fails", failingReport(offlineDevice, "a"))
	})
}

func TestFailuresAndRecoveriesAreLogged(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		for _, c := range []*volume.Condition{queuedIO, offlineDevice, nil, offlineDevice} {
			s.set(func() { s.results["a"] = c })
			s.sleep(5 * time.Minute)
		}
		s.set(func() { clear(s.results) })
		s.sleep(time.Minute)
		s.wantLog(
			`INFO Volume is failing volumeHandle="a" kind="Inaccessible" reason="NotResponding"`,
			`reason="DeviceOffline" message="the block device is offline" paths=["/a"]`,
			`INFO Volume has recovered volumeHandle="a" from="DeviceOffline"`,
			"Volume is failing",
			"Failing volume was unmounted",
		)
	})
}

func TestWaitingForTheCSINodeIsNoError(t *testing.T) {
	run(t, nil, func(s *fixture) {
		s.stop()
		fakeapi.Delete[storagev1.CSINode](s.client, "", "n1")
		s.start()
		s.sleep(tick)
		s.wantLog("INFO Waiting for the kubelet")
	})
}

func TestRequestsToTheAPIServer(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.sleep(holdPollWindow + time.Minute)
		s.client.ClearActions()
		s.sleep(10 * time.Hour)
		if n := len(s.client.Actions()); n != 0 {
			t.Errorf("%d requests in 10 hours in which all was healthy: %v", n, s.client.Actions())
		}
		s.set(func() { s.results["a"] = offlineDevice })
		s.sleep(10*time.Minute + DefaultInterval + repeated)
		if n := len(s.client.Actions()); n != 11 {
			t.Errorf("%d requests in 10 minutes in which a volume failed, want 11", n)
		}
	})
}

// While the API server refuses reports, the checks go on, and the Monitor is not ready.
func TestAReportThatCannotBeWritten(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		if err := s.monitor.Ready(); err != nil {
			t.Errorf("not ready after the first report: %v", err)
		}
		var failed atomic.Bool
		refused := errors.New("the server is down")
		s.client.PrependReactor("patch", "csinodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return !failed.Swap(true), nil, refused
		})
		s.set(func() { s.results["a"] = offlineDevice })
		s.sleep(DefaultInterval + 2*tick)
		if err := s.monitor.Ready(); !errors.Is(err, refused) {
			t.Errorf("ready returns %v, want %v", err, refused)
		}
		s.sleep(retryMin)
		s.wantVolumes("after a second try", failingReport(offlineDevice, "a"))
		if err := s.monitor.Ready(); err != nil {
			t.Error(err)
		}
	})
}

// A failed listing keeps the known volumes, and eventually fails the liveness check.
func TestTheListOfVolumesCannotBeRead(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.results["a"] = offlineDevice })
		s.sleep(DefaultInterval + repeated)
		s.set(func() { s.err = errors.New("no mount table") })
		s.sleep(time.Minute)
		s.wantVolumes("while nothing can be read", failingReport(offlineDevice, "a"))
		if s.monitor.Alive() == nil {
			t.Error("alive though no volumes have been found for a minute")
		}
	})
}

// attachmentOfC is what Kubernetes calls the VolumeAttachment of volume "c" on n1.
const attachmentOfC = "csi-3901cccbefafcd52d7a406b697cc54071c32d115d72af1b56df9ea790511fa4b"

// A fenced volume is reported as clean once it is detached and nothing of it is left, for the
// hold that the node has now.
func TestCleanVolumes(t *testing.T) {
	run(t, []volume.Handle{"a", "b", "c"}, func(s *fixture) {
		s.sleep(time.Hour)
		since := metav1.NewTime(time.Now().Truncate(time.Second))
		s.hold(volume.HoldRecord{Time: since, Volumes: []volume.HeldVolume{
			{PV: "pv-a", Handle: "a", Fenced: true}, {PV: "pv-b", Handle: "b", Fenced: true}, {PV: "pv-c", Handle: "c", Fenced: true},
			{PV: "pv-d", Handle: "d"},
		}})
		s.client.Add(&storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: attachmentOfC}})
		s.set(func() { s.remains["b"] = true; delete(s.results, "a") })
		s.sleep(DefaultInterval)
		clean := func(when string, handles ...volume.Handle) {
			t.Helper()
			var got []volume.Handle
			for _, c := range s.report().Clean {
				if !c.HeldSince.Equal(&since) {
					t.Errorf("%s is reported for a hold since %v, want %v", c.Handle, c.HeldSince, since)
				}
				got = append(got, c.Handle)
			}
			if diff := cmp.Diff(handles, got); diff != "" {
				t.Errorf("%s the clean volumes differ (-want +got):\n%s", when, diff)
			}
		}
		clean("at first", "a")
		if diff := cmp.Diff([]volume.NotCleanVolume{
			{Handle: "b", Message: "it is mounted"}, {Handle: "c", Message: "the volume still has a VolumeAttachment for this node"},
		}, s.report().NotClean); diff != "" {
			t.Errorf("the volumes that are not clean differ (-want +got):\n%s", diff)
		}
		s.set(func() { s.remains["b"] = false })
		s.sleep(holdPollInterval)
		clean("once b is unmounted", "a", "b")
		fakeapi.Delete[storagev1.VolumeAttachment](s.client, "", attachmentOfC)
		s.sleep(holdPollInterval)
		clean("once c is detached", "a", "b", "c")
		s.wantLog(`held volumeHandle="b" message="it is mounted"`, `held volumeHandle="c"`,
			`left of a fenced volume volumeHandle="a"`, `left of a fenced volume volumeHandle="b"`, `left of a fenced volume volumeHandle="c"`)
	})
}

// The pod is deleted early in a stall. The volume cannot be unstaged, and is fenced at the stall timeout.
func TestAVolumeThatIsFencedLongAfterItsPodLeftIsReportedClean(t *testing.T) {
	run(t, []volume.Handle{"a"}, func(s *fixture) {
		s.set(func() { s.remains["a"] = true; delete(s.results, "a") })
		s.sleep(10 * time.Minute)
		s.hold(volume.HoldRecord{Time: metav1.Now(), Volumes: []volume.HeldVolume{{PV: "pv-a", Handle: "a", Fenced: true}}})
		s.set(func() { s.remains["a"] = false })
		s.sleep(holdPollInterval + DefaultInterval)
		if clean := s.report().Clean; len(clean) != 1 {
			t.Errorf("the clean volumes are %v, want a", clean)
		}
		s.hold(volume.HoldRecord{})
		s.sleep(holdPollWindow + time.Minute)
		s.client.ClearActions()
		s.sleep(time.Hour)
		if actions := s.client.Actions(); len(actions) != 0 {
			t.Errorf("requests after the hold has ended: %v", actions)
		}
	})
}

func TestConfigNamesWhatIsWrong(t *testing.T) {
	for want, cfg := range map[string]Config{
		"nodemonitor: DriverName is missing":                          {},
		"nodemonitor: Driver is one driver, and cannot serve Drivers": {Drivers: volume.ClusterDrivers(nil, nil), Driver: struct{ VolumeAsker }{}},
		"nodemonitor: NodeName is missing":                            {DriverName: driver},
		"nodemonitor: Client is missing":                              {DriverName: driver, NodeName: "n1"},
		`nodemonitor: KubeletDir "x" is not an absolute path`:         {DriverName: driver, NodeName: "n1", Client: fakeapi.New(), KubeletDir: "x"},
		"nodemonitor: Interval is 10ms, must be at least 1s":          {DriverName: driver, NodeName: "n1", Client: fakeapi.New(), Interval: 10 * time.Millisecond},
		"nodemonitor: Timeout is -1s, must be at least 1s":            {DriverName: driver, NodeName: "n1", Client: fakeapi.New(), Timeout: -time.Second},
	} {
		if _, err := New(cfg); err == nil || err.Error() != want {
			t.Errorf("New: %v, want %s", err, want)
		}
	}
}

// The report is stored: a later release must be able to read it.
func TestReportFormat(t *testing.T) {
	const stored = `{"time":"2026-01-02T03:04:05.000006Z","interval":"10s","volumes":[{"handles":["a","b"],"condition":{"kind":"Inaccessible","reason":"DeviceOffline","message":"m"}},{"handles":["c"]}],"clean":[{"handle":"d","heldSince":"2026-01-02T03:04:05Z"}]}`
	report, err := volume.ParseNodeReport(stored)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := report.Encode()
	if err != nil || encoded != stored {
		t.Errorf("encoded again: %s, %v, want %s", encoded, err, stored)
	}
	if !json.Valid([]byte(encoded)) || report.Volumes[0].Condition.Reason != ReasonDeviceOffline || report.Clean[0].Handle != "d" {
		t.Errorf("read as %+v", report)
	}
}
