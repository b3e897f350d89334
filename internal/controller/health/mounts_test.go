package health

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
)

// waitingPod waits on node n1 for its volumes.
func waitingPod(name, pv string) *v1.Pod {
	pod := newPod(name, "n1", pv)
	pod.Status = v1.PodStatus{Phase: v1.PodPending, Conditions: []v1.PodCondition{{Type: v1.PodReadyToStartContainers, Status: v1.ConditionFalse}}}
	return pod
}

// failedMount is a kubelet event, with times relative to t0.
func failedMount(pod *v1.Pod, name, message string, from, to time.Duration) *v1.Event {
	return &v1.Event{
		ObjectMeta:     metav1.ObjectMeta{Namespace: pod.Namespace, Name: name},
		InvolvedObject: v1.ObjectReference{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID},
		Reason:         "FailedMount", Message: message,
		FirstTimestamp: metav1.NewTime(t0.Add(from)), LastTimestamp: metav1.NewTime(t0.Add(to)),
	}
}

const mountError = `MountVolume.MountDevice failed for volume "pv" : rpc error: code = Internal desc = no path`

// returnedToFailedNode is a pod that waits on n1, where its volume failed before.
func returnedToFailedNode(more ...runtime.Object) []runtime.Object {
	pv := newPV("pv", "vol")
	pv.Annotations = map[string]string{AnnotationFailedNodes: "n1"}
	return append([]runtime.Object{pv, newClaim("pv"), waitingPod("p", "pv"), newVA("pv", "n1"), newLease("n1", t0), nodeWith("n1", v1.ConditionTrue)}, more...)
}

func (r *fixture) failedNodes(pv string) string {
	return fakeapi.Get[v1.PersistentVolume](r.client, "", pv).Annotations[AnnotationFailedNodes]
}

// A pod whose volume cannot be mounted on a node where it failed before counts as a
// report from that node, under a new leader too. It ends with the pod, or with the
// mount.
func TestFailingMountIsAReport(t *testing.T) {
	pod := waitingPod("p", "pv")
	run(t, nil, returnedToFailedNode(failedMount(pod, "a", mountError, 0, time.Second), failedMount(pod, "b", mountError+" again", time.Second, 2*time.Minute)), func(r *fixture) {
		r.waitIntervals(2)
		r.wantVerdicts(confirmedOnN1)
		if v := r.monitor.Verdicts()[0]; !v.MountFails || v.Reason != reasonMountFails || v.Message != mountError+" again" {
			t.Errorf("verdict %+v", v)
		}
		r.wantEvents("The node cannot mount", "(MountFails): MountVolume.MountDevice failed")

		// The pod is moved: the node is not trusted again for now, and still known for later.
		r.must(r.client.CoreV1().Pods("default").Delete(r.ctx, "p", metav1.DeleteOptions{}))
		r.flush()
		r.wantVerdicts(suspectOnN1)
		r.waitIntervals(1)
		if got := r.failedNodes("pv"); got != "n1" {
			t.Errorf("failed nodes %q", got)
		}
	})
	run(t, nil, returnedToFailedNode(failedMount(pod, "a", mountError, 0, 2*time.Minute)), func(r *fixture) {
		r.waitIntervals(2)
		r.wantVerdicts(confirmedOnN1)
		mounted := waitingPod("p", "pv")
		mounted.Status.Conditions[0].Status = v1.ConditionTrue
		r.setPod(mounted)
		r.waitIntervals(3)
		r.wantVerdicts()
		if got := r.failedNodes("pv"); got != "" {
			t.Errorf("failed nodes %q after the volume was mounted there", got)
		}
	})
}

func TestOrdinaryPodStartIsNotAFailure(t *testing.T) {
	pod := waitingPod("p", "pv")
	pullsImage := waitingPod("p", "pv")
	pullsImage.Status.Conditions[0].Status = v1.ConditionTrue
	for name, c := range map[string]struct {
		pod   *v1.Pod
		event *v1.Event
	}{
		"image pull":                  {pullsImage, failedMount(pod, "a", mountError, 0, time.Hour)},
		"mount fails at first":        {pod, failedMount(pod, "a", mountError, 0, time.Minute)},
		"slow mount":                  {pod, failedMount(pod, "a", `Unable to attach or mount volumes: unmounted volumes=[data]`, 0, time.Hour)},
		"other volume fails":          {pod, failedMount(pod, "a", `MountVolume.SetUp failed for volume "logs" : no path`, 0, time.Hour)},
		"other volume missing":        {pod, failedMount(pod, "a", `MountVolume.SetUp failed for volume "config" : configmap "c" not found`, 0, time.Hour)},
		"event of an earlier pod":     {pod, failedMount(newPod("q", "n1", "pv"), "a", mountError, 0, time.Hour)},
		"a missing Secret":            {pod, failedMount(pod, "a", mountError+`: secrets "chap" not found`, 0, time.Hour)},
		"the driver is still at work": {pod, failedMount(pod, "a", mountError+": code = Aborted", 0, 100*time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			objects := returnedToFailedNode(c.event, nodeWith("n2", v1.ConditionTrue))
			objects[2] = c.pod
			run(t, nil, objects, func(r *fixture) {
				r.waitIntervals(4)
				r.wantVerdicts()
				r.wantEvents()
			})
		})
	}
}

func TestMountThatHasSucceededAfterErrorsIsNoFailure(t *testing.T) {
	pod := waitingPod("p", "pv")
	pulling := failedMount(pod, "b", "Pulling image", 3*time.Minute, 3*time.Minute)
	pulling.Reason = "Pulling"
	run(t, nil, returnedToFailedNode(failedMount(pod, "a", mountError, 0, 2*time.Minute), pulling), func(r *fixture) {
		r.waitIntervals(4)
		r.wantVerdicts()
	})
}

func TestFirstFailedMountIsAReportButNotHeldAgainstTheNode(t *testing.T) {
	objects := returnedToFailedNode(failedMount(waitingPod("p", "pv"), "a", mountError, 0, 64*time.Second))
	objects[0] = newPV("pv", "vol")
	run(t, nil, objects, func(r *fixture) {
		r.waitIntervals(4)
		r.wantVerdicts(confirmedOnN1)
		if got := fakeapi.Get[v1.PersistentVolume](r.client, "", "pv").Annotations; len(got) != 1 || got["ha-sidecar.io/mount-failed-on"] != "n1" {
			t.Errorf("annotations %v", got)
		}
	})
}

// The nodes that a volume left are kept on its PersistentVolume: written while they
// are suspected, and not for longer than the Node exists.
func TestFailedNodesAreKept(t *testing.T) {
	pod := newPod("p", "n1", "pv", pathsLost)
	pv := newPV("pv", "vol")
	pv.Annotations = map[string]string{AnnotationFailedNodes: "gone"}
	run(t, nil, []runtime.Object{pv, newClaim("pv"), pod, newVA("pv", "n1"), newLease("n1", t0), nodeWith("n1", v1.ConditionTrue)}, func(r *fixture) {
		r.waitIntervals(1)
		r.wantVerdicts(confirmedOnN1)
		r.must(r.client.CoreV1().Pods("default").Delete(r.ctx, "p", metav1.DeleteOptions{}))
		r.must(r.client.StorageV1().VolumeAttachments().Delete(r.ctx, "va-pv-n1", metav1.DeleteOptions{}))
		r.waitIntervals(2)
		if got := r.failedNodes("pv"); got != "n1" {
			t.Errorf("failed nodes %q, want n1", got)
		}
		r.sleep(3 * DefaultSuspectMax)
		r.wantVerdicts()
		if got := r.failedNodes("pv"); got != "n1" {
			t.Errorf("failed nodes %q after the suspicion, want n1", got)
		}
	})
}

// The kubelet reports a raw block volume under another reason.
func TestFailingMapOfABlockVolumeIsAReport(t *testing.T) {
	for reason, want := range map[string][]string{"FailedMapVolume": {confirmedOnN1}, "FailedAttachVolume": nil} {
		event := failedMount(waitingPod("p", "pv"), "a", `MapVolume.SetUpDevice failed for volume "pv" : rpc error: code = Internal desc = no path`, 0, 2*time.Minute)
		event.Reason = reason
		run(t, nil, returnedToFailedNode(event), func(r *fixture) {
			r.waitIntervals(2)
			r.wantVerdicts(want...)
		})
	}
}

// A kubelet also probes a volume that it has only tried to mount, and keeps the answer until its next probe.
func TestReportFromBeforeTheMountWaitsForTheNextProbe(t *testing.T) {
	for name, c := range map[string]struct {
		next []v1.VolumeHealthCondition
		want []string
	}{
		"the probe finds the volume healthy": {},
		"the report still holds":             {[]v1.VolumeHealthCondition{pathsLost}, []string{confirmedOnN1}},
	} {
		t.Run(name, func(t *testing.T) {
			pod := waitingPod("p", "pv")
			pod.Status.VolumeStatuses = []v1.PodVolumeStatus{podhealth.Entry("data", t0, pathsLost)}
			objects := []runtime.Object{newPV("pv", "vol"), newClaim("pv"), pod.DeepCopy(), newVA("pv", "n1"), newLease("n1", t0), nodeWith("n1", v1.ConditionTrue)}
			run(t, nil, objects, func(r *fixture) {
				r.waitRenewing(time.Minute)
				r.wantVerdicts("vol@n1 Degraded confirmed=true suspect=false")
				r.wantEvents("(PathsLost): reported inaccessible while the pod waits for its volumes: no path")

				pod.Status.Conditions[0].Status, pod.Status.Conditions[0].LastTransitionTime = v1.ConditionTrue, metav1.NewTime(t0.Add(time.Minute))
				r.setPod(pod.DeepCopy())
				r.waitRenewing(time.Minute)
				r.wantVerdicts(unconfirmedOnN1)

				pod.Status.VolumeStatuses[0] = podhealth.Entry("data", t0, c.next...)
				r.setPod(pod.DeepCopy())
				r.waitRenewing(30 * time.Second)
				r.wantVerdicts(c.want...)
			})
		})
	}
}

func TestReportFromBeforeTheMountCountsWithFailingMounts(t *testing.T) {
	for lasted, want := range map[time.Duration]string{time.Minute: "vol@n1 Degraded confirmed=true suspect=false", 2 * time.Minute: confirmedOnN1} {
		pod := waitingPod("p", "pv")
		pod.Status.VolumeStatuses = []v1.PodVolumeStatus{podhealth.Entry("data", time.Time{}, pathsLost)}
		run(t, nil, []runtime.Object{
			newPV("pv", "vol"), newClaim("pv"), pod, newVA("pv", "n1"), newLease("n1", t0), nodeWith("n1", v1.ConditionTrue),
			failedMount(pod, "a", mountError, 0, lasted),
		}, func(r *fixture) {
			r.waitIntervals(4)
			r.wantVerdicts(want)
		})
	}
}

// ownAttacherError is an answer of the driver as pkg/attach reports it.
func ownAttacherError(code codes.Code) string {
	return (&csiclient.CallError{Method: "ControllerPublishVolume", Code: code, Message: "busy"}).Error()
}

func TestAttachCountsAsAFailingMountOnlyWhileTheDriverRefusesIt(t *testing.T) {
	const prefix = `AttachVolume.Attach failed for volume "pv" : `
	refused := storagev1.VolumeAttachmentStatus{AttachError: &storagev1.VolumeError{Message: "no such host"}}

	for name, c := range map[string]struct {
		message    string
		attachment storagev1.VolumeAttachmentStatus
		fails      bool
	}{
		"refused":                        {prefix + "rpc error: code = NotFound desc = no such host", refused, true},
		"attached since":                 {prefix + "rpc error: code = NotFound desc = no such host", storagev1.VolumeAttachmentStatus{Attached: true}, false},
		"no attacher answers":            {prefix + "timed out waiting for external-attacher of d CSI driver to attach volume vol", refused, false},
		"the call is still running":      {prefix + "rpc error: code = DeadlineExceeded desc = context deadline exceeded", refused, false},
		"refused through our attacher":   {prefix + ownAttacherError(codes.NotFound), refused, true},
		"our attacher's call is pending": {prefix + ownAttacherError(codes.Aborted), refused, false},
		"attached to another node":       {`Multi-Attach error for volume "pv" Volume is already exclusively attached to one node`, refused, false},
		"the same in newer words":        {`Waiting for detach for volume "pv" Volume is already used by pod(s) db-0`, refused, false},
	} {
		t.Run(name, func(t *testing.T) {
			pod := waitingPod("p", "pv")
			event := failedMount(pod, "a", c.message, 0, 2*time.Minute)
			event.Reason = "FailedAttachVolume"
			va := newVA("pv", "n1")
			va.Status = c.attachment

			objects := []runtime.Object{newPV("pv", "vol"), newClaim("pv"), pod, va, event, newLease("n1", t0), nodeWith("n1", v1.ConditionTrue)}
			run(t, nil, objects, func(r *fixture) {
				r.waitIntervals(2)
				if verdicts := r.monitor.Verdicts(); (len(verdicts) == 1 && verdicts[0].MountFails) != c.fails {
					t.Errorf("the verdicts are %+v", verdicts)
				}
			})
		})
	}
}

func TestOnlyAnAnswerOfTheDriverDatesTheLastAttemptToAttach(t *testing.T) {
	const answer = "rpc error: code = Internal desc = busy"
	const lastEvent = 2 * time.Minute
	at := func(d time.Duration) metav1.Time { return metav1.NewTime(t0.Add(d)) }

	for name, c := range map[string]struct {
		err   storagev1.VolumeError
		tried time.Duration
	}{
		"an old answer":               {storagev1.VolumeError{Message: answer, Time: at(time.Second)}, time.Second},
		"one through our attacher":    {storagev1.VolumeError{Message: ownAttacherError(codes.Internal), Time: at(time.Second)}, time.Second},
		"an answer after the event":   {storagev1.VolumeError{Message: answer, Time: at(time.Hour)}, lastEvent},
		"an answer without a time":    {storagev1.VolumeError{Message: answer}, lastEvent},
		"an error that is still true": {storagev1.VolumeError{Message: "the node is fenced", Time: at(time.Second)}, lastEvent},
	} {
		t.Run(name, func(t *testing.T) {
			pod := waitingPod("p", "pv")
			event := failedMount(pod, "a", `AttachVolume.Attach failed for volume "pv" : `+c.err.Message, 0, lastEvent)
			event.Reason = reasonFailedAttach

			_, errs := lastingMountError([]v1.Event{*event}, mountWait{uid: pod.UID, pv: "pv"}, &c.err, time.Second, time.Now())
			if want := t0.Add(c.tried); !errs.Tried.Equal(want) {
				t.Errorf("tried at %s, want %s", errs.Tried, want)
			}
		})
	}
}

func TestAttachThatDoesNotReachTheDriverSaysNothingOfTheNode(t *testing.T) {
	for message, noPlugin := range map[string]bool{
		"rpc error: code = Unavailable desc = connection error": true,
		ownAttacherError(codes.Unavailable):                     true,
		ownAttacherError(codes.NotFound):                        false,
	} {
		pod := waitingPod("p", "pv")
		event := failedMount(pod, "a", `AttachVolume.Attach failed for volume "pv" : `+message, 0, 2*time.Minute)
		event.Reason = reasonFailedAttach

		_, errs := lastingMountError([]v1.Event{*event}, mountWait{uid: pod.UID, pv: "pv"}, &storagev1.VolumeError{Message: message}, time.Second, time.Now())
		if errs.NoPlugin != noPlugin {
			t.Errorf("%s: NoPlugin is %t", message, errs.NoPlugin)
		}
	}
}

func TestMountsCountAfterAMinuteAlthoughTheKubeletDropsTheirEvents(t *testing.T) {
	for name, c := range map[string]struct {
		volumes int
		// Each volume has so many errors, of which the last comes after span.
		errors    int32
		span, now time.Duration
		fails     bool
	}{
		"four volumes":                      {4, 7, 31 * time.Second, 61 * time.Second, true},
		"four volumes, within the minute":   {4, 7, 31 * time.Second, 59 * time.Second, false},
		"thirteen volumes":                  {13, 2, time.Second, 61 * time.Second, true},
		"two volumes, whose errors stopped": {2, 7, 31 * time.Second, 10 * time.Minute, false},
	} {
		pod := waitingPod("p", "pv-0")
		var events []v1.Event
		for i := range c.volumes {
			event := failedMount(pod, "", fmt.Sprintf(`MountVolume.SetUp failed for volume "pv-%d" : no route`, i), 0, c.span)
			event.Count = c.errors
			events = append(events, *event)
		}

		message, errs := lastingMountError(events, mountWait{uid: pod.UID, pv: "pv-0"}, nil, 10*time.Second, t0.Add(c.now))
		if fails := message != ""; fails != c.fails {
			t.Errorf("%s: the mount counts as failing: %t", name, fails)
		}

		// An eviction must still follow an error that the kubelet has reported.
		if !errs.Last.Equal(t0.Add(c.span)) {
			t.Errorf("%s: the last error is dated %s", name, errs.Last)
		}
	}
}

func TestVolumesOfAPodShareOneReadOfItsEvents(t *testing.T) {
	pod := waitingPod("p", "pv")
	objects := returnedToFailedNode(failedMount(pod, "a", mountError, 0, time.Second))
	objects[2] = pod
	for _, name := range []string{"logs", "wal", "temp"} {
		claim := &v1.PersistentVolumeClaimVolumeSource{ClaimName: "claim-" + name}
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: name, VolumeSource: v1.VolumeSource{PersistentVolumeClaim: claim}})
		objects = append(objects, newPV(name, volume.Handle("vol-"+name)), newClaim(name), newVA(name, "n1"))
	}

	run(t, nil, objects, func(r *fixture) {
		r.waitIntervals(4)
		before := r.client.Served("list", "events")

		r.must(r.monitor.checkMounts(r.ctx))
		if lists := r.client.Served("list", "events") - before; lists != 1 {
			t.Errorf("one round has listed the events %d times, want once", lists)
		}
	})
}

func TestPodThatGetsItsVolumesDuringARoundIsReadAgain(t *testing.T) {
	pod := waitingPod("p", "pv")
	run(t, nil, returnedToFailedNode(failedMount(pod, "a", mountError, 0, 2*time.Minute)), func(r *fixture) {
		reads := mountReads{}
		fails := func() bool {
			w := mountWait{pod: types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}, uid: pod.UID, pv: "pv"}
			readings, err := r.monitor.readMountOnce(r.ctx, reads, fakeapi.Get[v1.Pod](r.client, pod.Namespace, pod.Name), w)
			r.must(err)
			return isFailing(readings)
		}
		if !fails() {
			t.Fatal("the mount does not count as failing")
		}

		mounted := waitingPod("p", "pv")
		mounted.Status.Conditions[0].Status = v1.ConditionTrue
		r.setPod(mounted)
		if fails() {
			t.Error("the mount still counts as failing")
		}
	})
}
