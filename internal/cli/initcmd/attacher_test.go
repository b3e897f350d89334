package initcmd

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/election/attachers"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// withAttacher builds a cluster in which the active attacher of a driver has some arguments.
func withAttacher(driver string, args ...string) func(*world) {
	return func(w *world) {
		w.nodes(3, "n#", "")
		w.driver(driver, true, "fast")
		pod := w.pod("csi", "controller-5d8f-a", "n1", "ReplicaSet", "pod-template-hash=5d8f")
		pod.Spec.Containers = []v1.Container{{Name: "plugin"}, {Name: "attacher", Args: args}}
		pod.Status = v1.PodStatus{Phase: v1.PodRunning}
		w.lease("csi", attachers.LeaseName(driver), pod.Name, 15)
	}
}

// withSecondPod is like withAttacher, but the driver's controller has another pod.
func withSecondPod(driver, node string, phase v1.PodPhase) func(*world) {
	return func(w *world) {
		withAttacher(driver)(w)
		pod := w.pod("csi", "controller-5d8f-b", node, "ReplicaSet", "pod-template-hash=5d8f")
		pod.Spec.Containers = []v1.Container{{Name: "plugin"}, {Name: "attacher"}}
		pod.Status = v1.PodStatus{Phase: phase}
	}
}

func TestAttacherIsPreparedForTheDeathOfItsNode(t *testing.T) {
	const (
		cinder  = "cinder.csi.openstack.org"
		hpe     = "csi.hpe.com"
		hetzner = "csi.hetzner.cloud"
		dell    = "csi-powerstore.dellemc.com"
		setEnv  = catalog.PingVariables
		flag    = catalog.ReconcileFlag
	)
	shared := func(w *world) {
		withAttacher(dell)(w)
		_, pv := w.database("files-0", "n1", dell)
		pv.Spec.AccessModes[0] = v1.ReadWriteMany
	}
	ruledOut := func(w *world) {
		w.driver(cinder, true)
		w.class("fast", cinder).Annotations[classfence.Annotation] = "none"
	}

	for name, c := range map[string]struct {
		build      func(*world)
		has, lacks string
	}{
		"Cinder":                    {withAttacher(cinder), "csi.attacher.extraArgs", "kubectl patch"},
		"the flag is set already":   {withAttacher(cinder, flag), setEnv, flag},
		"no second attach":          {withAttacher(dell), setEnv, flag},
		"a shared volume":           {shared, flag, "one replica"},
		"Trident":                   {withAttacher("csi.trident.netapp.io"), "Keep its one replica", "two replicas"},
		"HPE":                       {withAttacher(hpe), "set replicas=2", "Keep its one replica"},
		"an older chart of HPE":     {withAttacher(hpe), "with an older chart, keep one replica", "podAntiAffinity"},
		"Cinder's replicas":         {withAttacher(cinder), "podAntiAffinity in csi.plugin.controllerPlugin.affinity", "other pod"},
		"Hetzner's replicas":        {withAttacher(hetzner), "podAntiAffinity in controller.affinity", "other pod"},
		"two on one node":           {withSecondPod(cinder, "n1", v1.PodRunning), "podAntiAffinity in csi.plugin", "replicas=2"},
		"two of an unknown driver":  {withSecondPod("csi.example.com", "n1", v1.PodRunning), "podAntiAffinity", "manifests, run two replicas"},
		"the second is Pending":     {withSecondPod(hetzner, "", v1.PodPending), "other pod", "replicaCount=2"},
		"the second has ended":      {withSecondPod(hetzner, "n2", v1.PodFailed), "replicaCount=2", "other pod"},
		"two on different nodes":    {withSecondPod(hpe, "n2", v1.PodRunning), setEnv, "replicas=2"},
		"the attacher is not found": {func(w *world) { w.driver("csi.example.com", true, "fast") }, "the argument", "kubectl patch"},
		"no storage fence":          {withAttacher("driver.longhorn.io"), "", "Prepare the csi-attacher"},
		"the fence is ruled out":    {ruledOut, "", "Prepare the csi-attacher"},
		"the platform's driver":     {clusters["gke"], "", "Prepare the csi-attacher"},
	} {
		t.Run(name, func(t *testing.T) { wantOutput(t, c.build, c.has, c.lacks) })
	}
}
