package catalog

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
	// Advice is what to see to before the first fence.
	Advice string
}

const deadHypervisor = "if the hypervisor dies, its VMs can be neither switched off nor detached from their disks. Turn on "

// BareMetal is servers with a BMC.
var BareMetal = &Platform{
	Name: "bare metal", Prefixes: []string{"metal3://", "baremetalhost://", "sidero://", "tinkerbell://"}, Agent: "redfish",
	DeadHost: "a BMC loses power with its machine. After a pulled cord, pods move only with a storage fence or a switched outlet (docs/setup/power/outlet.md).",
}

var (
	aws = &Platform{
		Name: "AWS", Prefixes: []string{"aws://", "i-"}, Agent: "aws",
		DeadHost: "an instance whose host has died can stay in the state stopping, and its pods wait until it has stopped.",
		Advice: "Stopping an EC2 instance erases its instance store, and Karpenter or its Auto Scaling group may then terminate it with its root disk. A node with a local PersistentVolume is spared. " +
			"If other pods keep data on any disk of the node, as those of Longhorn or Ceph can, label them ha-sidecar.io/failover=disabled.",
	}
	vSphere = &Platform{Name: "vSphere", Prefixes: []string{"vsphere://"}, Agent: "vsphere", DeadHost: deadHypervisor + "vSphere HA.", DetachNeedsHost: true}
	proxmox = &Platform{Name: "Proxmox", Prefixes: []string{"proxmox://"}, Agent: "proxmox", DeadHost: deadHypervisor + "Proxmox HA if all their disks are shared or replicated.", DetachNeedsHost: true}
	hetzner = &Platform{
		Name: "Hetzner Cloud", Prefixes: []string{"hcloud://"}, Agent: "hetzner",
		DeadHost: "if a server's host dies, its pods wait until Hetzner reports the server as off, or detaches its volumes.",
	}
	hetznerRobot = &Platform{Name: "Hetzner's dedicated servers", Prefixes: []string{"hrobot://", "hcloud://bm-"}}
	azure        = &Platform{Name: "Azure", Prefixes: []string{"azure://"}, DeadHost: "the detach from a dead VM can take 4 minutes or more."}
	google       = &Platform{Name: "Google Cloud", Prefixes: []string{"gce://"}, DeadHost: "if the host has died, the detach may fail until Google restarts the VM."}
	digitalOcean = &Platform{Name: "DigitalOcean", Prefixes: []string{"digitalocean://"}, DeadHost: "it is unknown whether the cloud detaches from a dead host."}
	openStack    = &Platform{
		Name: "OpenStack", Prefixes: []string{"openstack://"}, DetachNeedsHost: true,
		DeadHost: "if the hypervisor dies, Nova can neither stop its instances nor detach their volumes.",
		Advice:   "A power fence on OpenStack needs fence_openstack, from the image with Debian's agents. docs/setup/power/other-clouds.md#openstack has its entry.",
	}
)

// Platforms are matched in order. None of them has run: the agents have met only simulators.
var Platforms = []*Platform{aws, vSphere, proxmox, hetznerRobot, hetzner, BareMetal, azure, google, digitalOcean, openStack}
