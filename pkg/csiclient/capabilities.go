package csiclient

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/apimachinery/pkg/util/sets"
)

// VolumeCondition is the controller capability VOLUME_CONDITION of CSI 1.3 to 1.12. CSI 1.13 reserves
// the number, so it cannot mean anything else.
const VolumeCondition = csi.ControllerServiceCapability_RPC_Type(11)

// Capabilities is the immutable set of capabilities that a driver advertises, including those unknown
// to this version of CSI.
type Capabilities struct {
	services sets.Set[csi.PluginCapability_Service_Type]
	rpcs     sets.Set[csi.ControllerServiceCapability_RPC_Type]
	// networkFence is true if the driver serves FenceController of csi-addons.
	networkFence   bool
	groupSnapshots bool
}

// ControllerService reports whether the plugin has a controller service.
func (c Capabilities) ControllerService() bool {
	return c.HasService(csi.PluginCapability_Service_CONTROLLER_SERVICE)
}

// HasService reports whether the plugin has a service capability.
func (c Capabilities) HasService(t csi.PluginCapability_Service_Type) bool {
	return c.services.Has(t)
}

// Has reports whether the controller service has a capability. t may be a
// number that CSI 1.13 does not name, such as VolumeCondition.
func (c Capabilities) Has(t csi.ControllerServiceCapability_RPC_Type) bool {
	return c.rpcs.Has(t)
}

// NetworkFence reports whether FenceNetwork and UnfenceNetwork can be called. It is
// known only with Config.NetworkFence.
func (c Capabilities) NetworkFence() bool { return c.networkFence }

// GroupSnapshots reports whether the driver has CREATE_DELETE_GET_VOLUME_GROUP_SNAPSHOT.
func (c Capabilities) GroupSnapshots() bool { return c.groupSnapshots }

// Equal reports whether both are the same set.
func (c Capabilities) Equal(other Capabilities) bool {
	return maps.Equal(c.services, other.services) && maps.Equal(c.rpcs, other.rpcs) && c.networkFence == other.networkFence &&
		c.groupSnapshots == other.groupSnapshots
}

// String lists the controller's capabilities by number, unknown ones as a
// number.
func (c Capabilities) String() string {
	names := make([]string, 0, len(c.rpcs))
	for _, t := range slices.Sorted(maps.Keys(c.rpcs)) {
		switch name, known := csi.ControllerServiceCapability_RPC_Type_name[int32(t)]; {
		case known:
			names = append(names, name)
		case t == VolumeCondition:
			names = append(names, "VOLUME_CONDITION")
		default:
			names = append(names, strconv.Itoa(int(t)))
		}
	}
	return strings.Join(names, ",")
}

func pluginCapabilities(resp *csi.GetPluginCapabilitiesResponse) Capabilities {
	caps := Capabilities{services: sets.Set[csi.PluginCapability_Service_Type]{}}
	for _, c := range resp.GetCapabilities() {
		if t := c.GetService().GetType(); t != csi.PluginCapability_Service_UNKNOWN {
			caps.services.Insert(t)
		}
	}
	return caps
}

func rpcsOf(resp *csi.ControllerGetCapabilitiesResponse) sets.Set[csi.ControllerServiceCapability_RPC_Type] {
	set := sets.Set[csi.ControllerServiceCapability_RPC_Type]{}
	for _, c := range resp.GetCapabilities() {
		if t := c.GetRpc().GetType(); t != csi.ControllerServiceCapability_RPC_UNKNOWN {
			set.Insert(t)
		}
	}
	return set
}
