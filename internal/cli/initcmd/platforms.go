package initcmd

import (
	"cmp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

type distribution string

// The distributions that need a setting.
const (
	openShift distribution = "OpenShift"
	microK8s  distribution = "MicroK8s"
	k0s       distribution = "k0s"
	autopilot distribution = "GKE Autopilot"
)

// distributionOf returns "" if no node has a known mark.
func distributionOf(nodes []*v1.Node) distribution {
	for _, node := range nodes {
		switch version := node.Status.NodeInfo.KubeletVersion; {
		case metav1.HasLabel(node.ObjectMeta, "node.openshift.io/os_id"):
			return openShift
		case metav1.HasLabel(node.ObjectMeta, "microk8s.io/cluster"):
			return microK8s
		case strings.HasPrefix(node.Status.NodeInfo.OSImage, "Talos"):
			return "Talos"
		case strings.Contains(version, "+k3s"):
			return "k3s"
		case strings.Contains(version, "+rke2"):
			return "RKE2"
		case strings.Contains(version, "+k0s"):
			return k0s
		case strings.Contains(version, "-eks-"):
			return "EKS"
		case strings.Contains(version, "-gke.") && strings.HasPrefix(node.Name, "gk3-"):
			return autopilot
		case strings.Contains(version, "-gke."):
			return "GKE"
		case metav1.HasLabel(node.ObjectMeta, "kubernetes.azure.com/cluster"):
			return "AKS"
		}
	}
	return ""
}

// machine is a node and what it runs on.
type machine struct {
	*v1.Node
	platform platform
}

// platform is a row of the catalog, or stands in for one.
type platform struct {
	name string
	// agent is empty if no built-in agent can switch its machines.
	agent string
	// limit is what stays unprotected on its nodes, and advice is what to see to before the first fence.
	limit, advice string
}

const (
	powerPage = "docs/setup/power-fence.md"
	noAgent   = "no built-in agent can switch the machine off, so a hung node needs a storage fence."
)

func describe(known *catalog.Platform) platform {
	p := platform{name: known.Name, agent: known.Agent, limit: cmp.Or(known.DeadHost, noAgent), advice: known.Advice}
	if known.Agent == "" && known.DeadHost != "" {
		p.limit = noAgent + " " + sentence(known.DeadHost)
	}
	return p
}

var (
	serverless = platform{name: "Fargate or a virtual kubelet", limit: "there is no machine to switch off, and no node monitor."}
	autoMode   = platform{name: "EKS Auto Mode", limit: "AWS manages the instance, so the power fence cannot stop it."}
	otherCloud = platform{name: "a platform that init does not know", limit: noAgent + " If one of the agents fits after all, name it with --agent."}
	unnamed    = platform{
		name:  "nothing names the platform, so the power file assumes servers with a Redfish BMC. For VMs or switched outlets, run init again with --agent",
		agent: catalog.BareMetal.Agent, limit: catalog.BareMetal.DeadHost,
	}
	withOutlets = platform{name: "the power file assumes a switched outlet for each. For a BMC or for VMs, run init again with another --agent", agent: outletAgent}
	// neutralSchemes are of provider IDs that a distribution makes up on any platform.
	neutralSchemes = []string{"", "k3s", "rke2", "talos", "eks-hybrid"}
)

// platformOf believes the provider ID, then the user's agent, then the node's drivers. csiNode may be nil.
func platformOf(node *v1.Node, csiNode *storagev1.CSINode, agent string) platform {
	p := recognize(node, csiNode, agent)
	if agent == outletAgent && p.agent == catalog.BareMetal.Agent {
		return withOutlets
	}
	return p
}

func recognize(node *v1.Node, csiNode *storagev1.CSINode, agent string) platform {
	switch computeType := node.Labels["eks.amazonaws.com/compute-type"]; {
	case computeType == "fargate", node.Labels["type"] == "virtual-kubelet":
		return serverless
	case computeType == "auto":
		return autoMode
	}
	id := strings.ToLower(node.Spec.ProviderID)
	for _, fits := range []func(*catalog.Platform) bool{
		func(p *catalog.Platform) bool {
			return slices.ContainsFunc(p.Prefixes, func(prefix string) bool { return strings.HasPrefix(id, prefix) })
		},
		func(p *catalog.Platform) bool { return agent != "" && p.Agent == agent },
		func(p *catalog.Platform) bool {
			return kube.RunsDriver(csiNode, func(driver string) bool { return catalog.DriverNamed(driver).Platform == p })
		},
	} {
		if i := slices.IndexFunc(catalog.Platforms, fits); i >= 0 {
			return describe(catalog.Platforms[i])
		}
	}
	if scheme, _, _ := strings.Cut(id, "://"); slices.Contains(neutralSchemes, scheme) {
		return unnamed
	}
	return otherCloud
}

func isWindows(node *v1.Node) bool { return node.Labels[v1.LabelOSStable] == string(v1.Windows) }
