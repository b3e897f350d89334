//go:build integration

package lifecycle

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// awaitRollout waits until the driver has only new pods, and those of its controller have exactly these containers.
// Whatever happens to a volume afterwards is therefore their work.
func (y *year) awaitRollout(containers ...string) {
	y.t.Helper()
	y.kubectl("rollout", "status", y.controller.workload, "daemonset/sim-node")

	y.await(fmt.Sprintf("each pod of the controller is ready and runs %v", containers), func() bool {
		pods := y.podsOf("sim-controller")
		ready := y.ReadyPods(rig.SidecarNamespace, map[string]string{"app": "sim-controller"})
		hasOthers := func(pod *v1.Pod) bool { return !containerNames(pod).Equal(sets.New(containers...)) }
		return len(pods) > 0 && len(ready) == len(pods) && !slices.ContainsFunc(pods, hasOthers)
	})
	for _, node := range y.Nodes {
		y.must(y.AwaitNodeReady(y.ctx, node.Name))
	}
}

func containerNames(pod *v1.Pod) sets.Set[string] {
	names := sets.New[string]()
	for _, container := range pod.Spec.Containers {
		names.Insert(container.Name)
	}
	return names
}

// awaitUpstream waits until the upstream sidecars serve the driver.
func (y *year) awaitUpstream() {
	y.t.Helper()
	y.awaitRollout("driver", "csi-provisioner", "csi-attacher")
}

// awaitSidecar waits until ha-sidecar serves the driver in the mode, and returns what status shows of it.
func (y *year) awaitSidecar(mode string) status.Instance {
	y.t.Helper()
	y.awaitRollout("driver", "ha-sidecar")

	var last status.Status
	err := wait.PollUntilContextCancel(y.ctx, time.Second, true, func(context.Context) (bool, error) {
		return slices.ContainsFunc(y.podsOf("sim-controller"), func(pod *v1.Pod) bool {
			last = y.statusOf(pod)
			return actsWithAllPermissions(last)
		}), nil
	})
	if err != nil {
		y.t.Fatalf("waiting until ha-sidecar acts and lacks no permission: %v; status last reported %+v", err, last)
	}

	leader := last.Instances[0]
	if leader.Mode != mode {
		y.t.Fatalf("the mode is %s, want %s", leader.Mode, mode)
	}
	return leader
}

// statusOf runs status with the address of a replica. The result is empty if there is no answer.
func (y *year) statusOf(pod *v1.Pod) (s status.Status) {
	// The exit code is ignored, because it also reports pods that would not move.
	out, _ := y.user.Kubectl(y.ctx, "ha-sidecar", "status", "-o", "json", "--address="+net.JoinHostPort(pod.Status.PodIP, y.port))
	if json.Unmarshal([]byte(out), &s) != nil {
		return status.Status{}
	}
	return s
}

func actsWithAllPermissions(s status.Status) bool {
	if len(s.Instances) != 1 {
		return false
	}
	leader := s.Instances[0]
	return leader.Acting && !leader.SurveyedAt.IsZero() && !slices.Contains(rig.Findings(s), status.MissingPermission)
}

// wantDriverVersion checks the tag of the driver's image in the controller and on the nodes.
func (y *year) wantDriverVersion(version string) {
	y.t.Helper()
	for _, pod := range slices.Concat(y.podsOf("sim-controller"), y.podsOf("sim-node")) {
		driver := slices.IndexFunc(pod.Spec.Containers, func(c v1.Container) bool { return c.Name == "driver" })
		if image := pod.Spec.Containers[driver].Image; !strings.HasSuffix(image, ":"+version) {
			y.t.Errorf("pod %s runs %s, want version %s", pod.Name, image, version)
		}
	}
}

// wantOwnValues checks that what the user has set once, in either chart, is still in effect.
func (y *year) wantOwnValues() {
	y.t.Helper()
	for _, pod := range y.podsOf("sim-controller") {
		if pod.Labels["team"] != "storage" {
			y.t.Errorf("pod %s has lost the user's label: it has %v", pod.Name, pod.Labels)
		}
	}
	if !y.hasOurChart {
		return
	}

	alerts := schema.GroupVersionResource{Group: "monitoring.coreos.com", Version: "v1", Resource: "prometheusrules"}
	rules, err := y.Dynamic.Resource(alerts).Namespace(rig.SidecarNamespace).List(y.ctx, metav1.ListOptions{})
	y.must(err)
	if len(rules.Items) != 1 {
		y.t.Errorf("there are %d PrometheusRules, want the one that the user has enabled", len(rules.Items))
	}

	y.await("each node has a ready node monitor with the user's label", func() bool {
		return len(y.ReadyPods(rig.SidecarNamespace, map[string]string{"team": "monitoring"})) == nodes
	})

	ours := metav1.ListOptions{LabelSelector: "app.kubernetes.io/instance=" + manual.OurRelease}
	policies, err := y.Client.AdmissionregistrationV1().ValidatingAdmissionPolicies().List(y.ctx, ours)
	y.must(err)

	// The node monitor has its policy in any case.
	limitsController := slices.ContainsFunc(policies.Items, func(policy admissionv1.ValidatingAdmissionPolicy) bool {
		return !strings.HasSuffix(policy.Name, "-node-monitor")
	})
	if want := !y.controller.withoutPolicies; limitsController != want {
		y.t.Errorf("admission policies limit the controller: %v, want %v", limitsController, want)
	}
}

// watchUntouched returns a check that the workload of sim-controller or sim-node has neither changed nor replaced a pod
// since this call.
func (y *year) watchUntouched(workload string) (check func()) {
	y.t.Helper()
	_, app, _ := strings.Cut(workload, "/")
	describe := func() string {
		generation := y.kubectl("get", workload, "-o=jsonpath={.metadata.generation}")
		return fmt.Sprintf("generation %s with the pods %v", generation, uids(y.podsOf(app)))
	}

	before := describe()
	return func() {
		y.t.Helper()
		if after := describe(); after != before {
			y.t.Errorf("%s has changed from %s to %s", workload, before, after)
		}
	}
}

func uids(pods []*v1.Pod) (all []string) {
	for _, pod := range pods {
		all = append(all, string(pod.UID))
	}
	slices.Sort(all)
	return all
}
