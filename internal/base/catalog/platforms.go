package catalog

import (
	"slices"
	"strings"
)

// Platform is what a node's machine runs on.
type Platform struct {
	Name string
	// Prefixes begin its provider IDs.
	Prefixes []string
	// Agent is empty if no built-in agent can switch its machines.
	Agent string
	// DeadHost says what stays unprotected if the server, or a VM's host, loses power. It begins in lower case.
	DeadHost string
	// DetachNeedsHost is true if no detach completes then.
	DetachNeedsHost bool
	// Shutdown is what the taint means that its cloud controller gives a stopped machine.
	Shutdown Shutdown
	// Advice is what to see to before the first fence.
	Advice string
}

// Shutdown is what a platform's taint node.cloudprovider.kubernetes.io/shutdown means.
type Shutdown int

const (
	// NoTaint is for a platform that is not known to set the taint.
	NoTaint Shutdown = iota
	// MayResume is for one that also sets it for a machine that has hibernated or is suspended.
	MayResume
	// IsOff is for one that cannot hibernate a machine, or does not set the taint then.
	IsOff
)

const deadHypervisor = "if the hypervisor dies, its VMs can be neither switched off nor detached from their disks. Turn on "

// BareMetal is servers with a BMC.
var BareMetal = &Platform{
	Name: "bare metal", Prefixes: []string{"metal3://", "baremetalhost://", "sidero://", "tinkerbell://"}, Agent: "redfish",
	DeadHost: "a BMC loses power with its machine. After a pulled cord, pods move only with a storage fence or a switched outlet (docs/setup/power/outlet.md).",
}

var (
	aws = &Platform{
		Name: "AWS", Prefixes: []string{"aws://", "i-"}, Agent: "aws", Shutdown: MayResume,
		DeadHost: "an instance whose host has died can stay in the state stopping, and its pods wait until it has stopped.",
		Advice: "Stopping an EC2 instance erases its instance store, and Karpenter or its Auto Scaling group may then terminate it with its root disk. " +
			"A node is spared if it has a local PersistentVolume, a pod that writes to a hostPath, or storage such as Longhorn or Ceph, until you set localDisks in its entry.",
	}
	vSphere = &Platform{Name: "vSphere", Prefixes: []string{"vsphere://"}, Agent: "vsphere", Shutdown: MayResume, DeadHost: deadHypervisor + "vSphere HA.", DetachNeedsHost: true}
	proxmox = &Platform{Name: "Proxmox", Prefixes: []string{"proxmox://"}, Agent: "proxmox", Shutdown: MayResume, DeadHost: deadHypervisor + "Proxmox HA if all their disks are shared or replicated.", DetachNeedsHost: true}
	hetzner = &Platform{
		Name: "Hetzner Cloud", Prefixes: []string{"hcloud://"}, Agent: "hetzner", Shutdown: IsOff,
		DeadHost: "if a server's host dies, its pods wait until Hetzner reports the server as off, or detaches its volumes.",
	}
	hetznerRobot = &Platform{Name: "Hetzner's dedicated servers", Prefixes: []string{"hrobot://", "hcloud://bm-"}}
	azure        = &Platform{Name: "Azure", Prefixes: []string{"azure://"}, Shutdown: MayResume, DeadHost: "the detach from a dead VM can take 4 minutes or more."}
	google       = &Platform{Name: "Google Cloud", Prefixes: []string{"gce://"}, DeadHost: "if the host has died, the detach may fail until Google restarts the VM."}
	digitalOcean = &Platform{Name: "DigitalOcean", Prefixes: []string{"digitalocean://"}, Shutdown: IsOff, DeadHost: "it is unknown whether the cloud detaches from a dead host."}
	openStack    = &Platform{
		Name: "OpenStack", Prefixes: []string{"openstack://"}, Shutdown: IsOff, DetachNeedsHost: true,
		DeadHost: "if the hypervisor dies, Nova can neither stop its instances nor detach their volumes.",
		Advice:   "A power fence on OpenStack needs fence_openstack, from the image with Debian's agents. docs/setup/power/other-clouds.md#openstack has its entry.",
	}
)

// Platforms are matched in order. None of them has run: the agents have met only simulators.
var Platforms = []*Platform{aws, vSphere, proxmox, hetznerRobot, hetzner, BareMetal, azure, google, digitalOcean, openStack}

var unknownPlatform = &Platform{}

// PlatformOf returns the row for a Node's provider ID, or one that says nothing.
func PlatformOf(providerID string) *Platform {
	id := strings.ToLower(providerID)
	for _, p := range Platforms {
		if slices.ContainsFunc(p.Prefixes, func(prefix string) bool { return strings.HasPrefix(id, prefix) }) {
			return p
		}
	}
	return unknownPlatform
}
