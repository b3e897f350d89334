package initcmd

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/attachers"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	attacherPage = "docs/setup/detach.md#prepare-the-attacher"
	// pingVariables make client-go drop a dead connection after 4 s instead of 45 s.
	pingVariables = "HTTP2_READ_IDLE_TIMEOUT_SECONDS=2 HTTP2_PING_TIMEOUT_SECONDS=2"
	// reconcileFlag keeps an attacher that was frozen from undoing a detach when it resumes.
	reconcileFlag = "--reconcile-sync=87600h"
)

// attacherSteps returns a step for each driver whose csi-attacher would carry out a fence, unless the platform runs it.
func (p *planner) attacherSteps() (steps []step) {
	drivers := sets.New[string]()
	for _, class := range p.classes {
		if p.mayUseDetach(class) {
			drivers.Insert(classfence.DriverOf(class))
		}
	}

	for _, driver := range sets.List(drivers) {
		if p.covers(driver) && !p.hasSidecar(driver) && !p.isManaged(driver) {
			steps = append(steps, p.attacherStep(driver))
		}
	}
	return steps
}

// attacherStep lists what a driver's csi-attacher needs so that pods also move off the attacher's own node.
func (p *planner) attacherStep(driver string) step {
	known := catalog.DriverNamed(driver)
	active := p.activeAttacher(driver)
	hasFlag := active != nil && slices.ContainsFunc(active.Spec.Containers, kube.NeverReconciles)
	needsFlag := !hasFlag && known.MayAttachAgain(!p.hasSharedVolume(driver))

	text := "Prepare the csi-attacher of driver " + driver + " for the death of its own node."
	if known.OneController {
		text += " Keep its one replica, and label its namespace ha-sidecar.io/failover=enabled, so that ha-sidecar can replace that pod."
	} else {
		text += " If the driver supports leader election, run two replicas on different nodes."
	}
	text += " Set the variables " + pingVariables + ", so that it soon leaves a dead API server."
	if needsFlag {
		text += " Add the argument " + reconcileFlag + ", or pods stay when its node fails. It then no longer repairs a detach that was made outside Kubernetes."
	}
	text += " Put these changes into the driver's values or manifests, because an upgrade or an operator can undo them: see " + attacherPage + "."

	if active == nil {
		return step{text: text}
	}
	return step{text, attacherCommands(active, needsFlag)}
}

// activeAttacher returns the pod that holds the Lease of a driver's csi-attacher. It is nil unless there is exactly one.
func (c *cluster) activeAttacher(driver string) *v1.Pod {
	name := attachers.LeaseName(driver)

	var holders []*v1.Pod
	for _, lease := range c.leases {
		if lease.Name != name {
			continue
		}
		for _, pod := range c.pods {
			if kube.HasAttacher(pod) && attachers.Holds(pod, lease) {
				holders = append(holders, pod)
			}
		}
	}

	if len(holders) != 1 {
		return nil
	}
	return holders[0]
}

// hasSharedVolume reports whether a driver has a volume that several nodes may attach.
func (c *cluster) hasSharedVolume(driver string) bool {
	for _, pv := range c.volumes {
		if source := kube.CSISource(pv); source != nil && source.Driver == driver && !volume.Exclusive(pv) {
			return true
		}
	}
	return false
}

// attacherCommands returns the commands that change the attacher's container, if pod belongs to a Deployment.
func attacherCommands(pod *v1.Pod, needsFlag bool) []string {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind != "ReplicaSet" {
		return nil
	}

	name := strings.TrimSuffix(owner.Name, "-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
	target := shellWord("deployment/"+name) + " -n " + shellWord(pod.Namespace)
	index := slices.IndexFunc(pod.Spec.Containers, kube.IsAttacher)
	container := pod.Spec.Containers[index].Name
	commands := []string{"kubectl set env " + target + " -c " + shellWord(container) + " " + pingVariables}
	if !needsFlag {
		return commands
	}

	// A webhook may have added containers to the pod. The test keeps the argument from going to another container.
	path := fmt.Sprintf("/spec/template/spec/containers/%d", index)
	patch := fmt.Sprintf(`[{"op":"test","path":%q,"value":%q},{"op":"add","path":%q,"value":%q}]`, path+"/name", container, path+"/args/-", reconcileFlag)
	return append(commands, "kubectl patch "+target+" --type=json -p "+shellWord(patch))
}
