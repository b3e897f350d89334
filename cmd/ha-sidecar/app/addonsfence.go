package app

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/networkfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// addonsFence is the network fence of ha-sidecar cluster, which kubernetes-csi-addons carries out.
var addonsFence = &fenceKind{
	name: string(classfence.Network), scope: volume.ScopeDriver, declared: true, timeout: 30 * time.Second, build: buildAddonsFence,
	addFlags: (*Options).addNetworkFenceFlags, validate: (*Options).validateNetworkFence,
	driverRights: permissions.NetworkFence,
	rights: []permissions.Right{
		{Resource: addonsfence.Fences.GroupResource().String(), Verbs: "list create patch delete"},
		{Resource: addonsfence.Classes.GroupResource().String(), Verbs: "list"},
	},
}

func buildAddonsFence(d deps, c *controllers) (fence, error) {
	f, err := newNetworkFence(d, c, &networkfence.Cluster{
		Driver: addonsfence.New(d.clients.Dynamic, volume.ClusterName), Covers: c.classes.Covers(classfence.Network),
		Drivers: func() []string { return d.networkFenced(c) },
	})

	// The fence's caveats concern only the pods whose StorageClass declares it.
	ofFence := f.caveats
	f.caveats = func() move.Check {
		check := ofFence()
		return func(pod *status.Pod, scenario move.Scenario, way status.Way) []move.Caveat {
			if !d.needsNetworkFence(c, pod) {
				return nil
			}
			return check(pod, scenario, way)
		}
	}
	return f, err
}

// networkFenced returns the drivers for which this process has a network fence.
func (d deps) networkFenced(c *controllers) []string {
	drivers := sets.New[string]()
	if c.classes != nil {
		for _, class := range c.classes.Using(classfence.Network) {
			drivers.Insert(classfence.DriverOf(class))
		}
	} else if d.opts.Failover.Fence == string(classfence.Network) {
		drivers.Insert(d.drivers.Name())
	}
	return sets.List(drivers)
}

// needsNetworkFence reports whether the StorageClass of one of the pod's volumes declares the network fence.
func (d deps) needsNetworkFence(c *controllers, p *status.Pod) bool {
	pod, err := d.shared.Core().V1().Pods().Lister().Pods(p.Namespace).Get(p.Name)
	return err == nil && slices.ContainsFunc(move.CachedVolumes(d.shared)(pod), func(pv *v1.PersistentVolume) bool {
		return c.classes.Of(pv) == classfence.Network
	})
}
