package plantest

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Cluster has three healthy nodes, and db-0 with the volume "data" on n1.
func Cluster(lines ...string) *World {
	w := New("node n1", "node n2", "node n3", "volume data", "pod db-0 on=n1 uses=data", "attached data n1")
	return w.Add(lines...)
}

// Base is a cluster in which "data" fails from n1 and db-0 moves.
func Base(lines ...string) *World { return Cluster("verdict data n1").Add(lines...) }

// Dead is a cluster in which n1 has failed, and db-0 moves behind a fence.
func Dead(lines ...string) *World {
	return Cluster("node n1 not-ready", "verdict data n1 source=node").Add(lines...)
}

// TwoDrivers is base under ha-sidecar cluster. The volume "share" is of the other driver, which does not attach.
func TwoDrivers(lines ...string) *World {
	return Base("policy fence=none drivers=all", "other-driver attach-not-required", "volume share modes=RWX driver="+OtherDriver).Add(lines...)
}

// Hung is twoDrivers with a power fence, and n1 has failed.
func Hung(lines ...string) *World {
	return TwoDrivers("policy fence=power", "node n1 not-ready", "verdict data n1 source=node").Add(lines...)
}

// Parts of lines.
const (
	OptOut = " annotation=" + volume.ScopeKey + "=disabled"
	Paused = " annotation=" + volume.AnnotationPaused + "=upgrade"
	// StallTimeoutIs is followed by a duration.
	StallTimeoutIs = " annotation=" + volume.AnnotationStallTimeout + "="
)

// The pod is gone, and n1 has not unmounted its volume.
const (
	Leftover  = "node n1 not-ready in-use=data"
	Successor = "pod db-0 on=n2 uses=data phase=Pending"
)

// RequestCPU sets the request of a pod's container.
func RequestCPU(pod *v1.Pod, amount string) {
	pod.Spec.Containers[0].Resources.Requests = v1.ResourceList{v1.ResourceCPU: resource.MustParse(amount)}
}
