package podstate

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
)

func TestSinceWhenAPodWithItsSandboxWaitsForItsNode(t *testing.T) {
	unready := time.Date(2026, time.March, 9, 8, 0, 0, 0, time.UTC)
	lastEnd := unready.Add(time.Hour)
	waits := func(reason string) v1.ContainerStatus {
		return v1.ContainerStatus{State: v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: reason}}}
	}
	fails := func(reason, message string) v1.ContainerStatus {
		s := waits(reason)
		s.State.Waiting.Message = message
		return s
	}
	after := func(end, message string, s v1.ContainerStatus) v1.ContainerStatus {
		s.LastTerminationState.Terminated = &v1.ContainerStateTerminated{Reason: end, Message: message, FinishedAt: metav1.NewTime(lastEnd)}
		return s
	}
	runs := v1.ContainerStatus{State: v1.ContainerState{Running: &v1.ContainerStateRunning{}}}
	completed := v1.ContainerStatus{Ready: true, State: after("Completed", "", v1.ContainerStatus{}).LastTerminationState}

	for name, c := range map[string]struct {
		init []v1.ContainerStatus
		main v1.ContainerStatus
		want time.Time
	}{
		"its program runs":                  {main: runs},
		"its program crashes":               {main: after("Error", "", waits("CrashLoopBackOff"))},
		"its image is missing":              {main: fails("ErrImagePull", "rpc error: code = NotFound desc = failed to pull and unpack image")},
		"an old kubelet pauses its pulls":   {main: fails("ImagePullBackOff", `Back-off pulling image "db:1"`)},
		"the node's disk fails in a pull":   {main: fails("ImagePullBackOff", `Back-off pulling image "db:1": ErrImagePull: input/output error`), want: unready},
		"a subPath of its volume fails":     {main: fails("CreateContainerConfigError", `failed to prepare subPath for volumeMount "data"`), want: unready},
		"its environment lacks a Secret":    {main: fails("CreateContainerConfigError", `secret "db" not found`)},
		"its image lacks the command":       {main: after("StartError", `runc create failed: exec: "dbd": executable file not found in $PATH`, waits("CrashLoopBackOff"))},
		"an init container runs":            {init: []v1.ContainerStatus{runs}, main: waits("PodInitializing")},
		"an init container crashes":         {init: []v1.ContainerStatus{after("Error", "", waits("CrashLoopBackOff"))}, main: waits("PodInitializing")},
		"the kubelet stalls":                {main: waits("ContainerCreating"), want: unready},
		"the runtime creates nothing":       {main: waits("CreateContainerError"), want: unready},
		"the cgroups fail":                  {main: after("StartError", "unable to apply cgroup configuration", waits("CrashLoopBackOff")), want: unready},
		"a restart fails":                   {main: after("Error", "", waits("CreateContainerError")), want: lastEnd},
		"no init container starts":          {init: []v1.ContainerStatus{waits("PodInitializing")}, main: waits("PodInitializing"), want: unready},
		"nothing follows an init container": {init: []v1.ContainerStatus{completed}, main: waits("PodInitializing"), want: lastEnd},
	} {
		pod := &v1.Pod{
			Spec: v1.PodSpec{NodeName: "n1", Volumes: []v1.Volume{{
				Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}},
			}}},
			Status: v1.PodStatus{
				Phase: v1.PodPending, InitContainerStatuses: c.init, ContainerStatuses: []v1.ContainerStatus{c.main},
				Conditions: []v1.PodCondition{
					{Type: v1.PodReadyToStartContainers, Status: v1.ConditionTrue},
					{Type: v1.PodReady, Status: v1.ConditionFalse, LastTransitionTime: metav1.NewTime(unready)},
				},
			},
		}
		if _, err := kubecache.Trim(pod); err != nil { // as in the tracker's cache
			t.Fatal(err)
		}

		if got := WaitingSince(pod); !got.Equal(c.want) {
			t.Errorf("%s: it waits since %v, want %v", name, got, c.want)
		}
	}
}
