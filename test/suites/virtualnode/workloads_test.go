//go:build integration

package virtualnode

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

func (w world) testJob(t *testing.T) {
	w.kubectl(t, "wait", "--for=condition=Complete", "--timeout=-1s", "job/whoami")
	if got := w.kubectl(t, "logs", "job/whoami"); !strings.Contains(got, "system:serviceaccount:default:default") || !strings.Contains(got, "pod-name [whoami-") {
		t.Errorf("the Job has no token that is bound to its pod: %s", got)
	}
}

func (w world) testInitContainers(t *testing.T) {
	for _, status := range w.awaitRunning(t, "prepared", 0).Status.InitContainerStatuses {
		if !status.Ready {
			t.Errorf("init container %s has succeeded and is not ready", status.Name)
		}
	}
	equal(t, w.shell(t, "prepared", "cat /scratch/order; test -w /etc/settings || echo read-only"), "blue sesame read-only")
	equal(t, w.kubectl(t, "logs", "prepared", "-c", "first"), "blue")
}

func (w world) testReadiness(t *testing.T) {
	w.awaitRunning(t, "prepared", 0)
	ready := func() string {
		conditions := w.Pod(rig.Namespace, "prepared").Status.Conditions
		c := conditions[slices.IndexFunc(conditions, func(c v1.PodCondition) bool { return c.Type == v1.PodReady })]
		return string(c.Status) + c.Reason
	}
	equal(t, ready(), "FalseContainersNotReady")
	w.shell(t, "prepared", "touch $FLAG")
	w.await(t, "the pod is ready", func() bool { return ready() == "True" })
	w.shell(t, "prepared", "rm $FLAG")
	w.await(t, "the pod is not ready, with an event", func() bool { return ready() != "True" && len(w.Events("prepared", "Unhealthy")) > 0 })
}

func (w world) testDeployment(t *testing.T) {
	w.kubectl(t, "rollout", "status", "deployment/web")
	equal(t, w.shell(t, "deployment/web", "ls /shared"), "node-1 node-2 node-3")
}

func (w world) testStatefulSet(t *testing.T) {
	pod := w.awaitRunning(t, "db-0", 0)
	node := w.NodeNamed(pod.Spec.NodeName)
	written := "first"
	w.shell(t, "db-0", "echo first | tee /var/lib/db/log /scratch/log")
	for _, step := range []struct {
		name     string
		restarts int32
		end      func(pid int) error
	}{
		{"kill-9", 0, func(pid int) error { return syscall.Kill(pid, syscall.SIGKILL) }},
		{"restart", 1, func(pid int) error { return syscall.Kill(pid, syscall.SIGTERM) }},
		{"power-off", 2, func(int) error {
			err := node.Agent.Inject(t.Context(), nodectl.PowerOff)
			node.KillDriver()
			return errors.Join(err, node.RestartDriver(t.Context()))
		}},
	} {
		agent, err := node.Agent.Status(t.Context())
		rig.Must(t, err)
		rig.Must(t, step.end(agent.PID))
		w.await(t, "the agent has ended", func() bool { return syscall.Kill(agent.PID, 0) != nil })
		rig.Must(t, node.StartAgent(t.Context()))
		equal(t, string(w.awaitRunning(t, "db-0", step.restarts).UID), string(pod.UID))
		w.await(t, "the new agent answers", func() bool {
			return w.Client.CoreV1().Pods(rig.Namespace).GetLogs("db-0", &v1.PodLogOptions{}).Do(t.Context()).Error() == nil
		})
		written += " " + step.name
		equal(t, w.shell(t, "db-0", "for f in /var/lib/db/log /scratch/log; do echo "+step.name+" >>$f; cat $f; done"), written+" "+written)
	}

	w.kubectl(t, "cordon", node.Name)
	w.kubectl(t, "delete", "pod", "db-0")
	if moved := w.awaitRunning(t, "db-0", 0); moved.Spec.NodeName == node.Name {
		t.Errorf("the pod is still on %s", node.Name)
	}
	equal(t, w.shell(t, "db-0", "cat /var/lib/db/log; ls /scratch"), written)
}
