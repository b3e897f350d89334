package health

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

func suspectBriefly(c *Config) { c.SuspectFor = 5 * time.Second }

// The move of a volume whose pod was force-deleted begins after 30 s, or after 6 minutes if the failure
// is unconfirmed. It needs the verdict until then.
func TestVerdictLastsWhileTheVolumeIsAttached(t *testing.T) {
	for failsFor, want := range map[time.Duration]string{
		time.Minute: suspectOnN1,
		time.Second: "vol@n1 Inaccessible confirmed=false suspect=true",
	} {
		run(t, suspectBriefly, baseObjects(), func(r *fixture) {
			r.setPod(newPod("p", "n1", "pv", pathsLost))
			r.waitRenewing(failsFor)
			fakeapi.Delete[v1.Pod](r.client, "default", "p")
			r.waitRenewing(10 * time.Minute)
			r.wantVerdicts(want)
			fakeapi.Delete[storagev1.VolumeAttachment](r.client, "", "va-pv-n1")
			r.waitRenewing(6 * time.Second)
			r.wantVerdicts()
		})
	}
}

func TestSuspicionEndsIfAnotherPodRunsWithTheVolume(t *testing.T) {
	run(t, suspectBriefly, baseObjects(), func(r *fixture) {
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		r.waitRenewing(time.Minute)
		fakeapi.Delete[v1.Pod](r.client, "default", "p")
		next := newPod("q", "n1", "pv")
		next.Status.VolumeStatuses = nil
		r.client.Add(next)
		r.waitRenewing(6 * time.Second)
		r.wantVerdicts()
	})
}

// A kubelet reports Healthy for a volume that it has not mounted yet.
func TestHealthyReportEndsASuspicionOnlyAfterTheMount(t *testing.T) {
	run(t, nil, baseObjects(), func(r *fixture) {
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		r.waitRenewing(time.Minute)
		fakeapi.Delete[v1.Pod](r.client, "default", "p")

		next := waitingPod("q", "pv")
		next.Status.VolumeStatuses = []v1.PodVolumeStatus{podhealth.Entry("data", t0)}
		r.client.Add(next.DeepCopy())
		r.waitRenewing(time.Second)
		r.wantVerdicts(suspectOnN1)

		next.Status.Conditions[0].Status = v1.ConditionTrue
		r.setPod(next)
		r.waitRenewing(time.Second)
		r.wantVerdicts()
	})
}
