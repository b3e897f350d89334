package initcmd

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

var rewrite = flag.Bool("rewrite", false, "write the files in testdata")

const zone = v1.LabelTopologyZone + "="

// clusters have their output in testdata, which test/suites/chart gives to Helm and to the program.
var clusters = map[string]func(*world){
	"eks": func(w *world) {
		w.version = "v1.33.5-eks-113cf36"
		w.node("fargate-ip-10-0-3-7.ec2.internal", "aws:///us-east-1b/5f0c1d2e3a-77b1/fargate-ip-10-0-3-7.ec2.internal", "eks.amazonaws.com/compute-type=fargate", zone+"us-east-1b")
		w.labels = []string{"eks.amazonaws.com/nodegroup=main"}
		w.nodes(2, "ip-10-0-1-#.ec2.internal", "aws:///us-east-1a/i-0123456789abcdea#", zone+"us-east-1a")
		w.nodes(1, "ip-10-0-2-#.ec2.internal", "aws:///us-east-1b/i-0123456789abcdeb#", zone+"us-east-1b")
		w.driver("ebs.csi.aws.com", true, "gp3")
		w.driver("efs.csi.aws.com", false, "efs")
		w.class("gp2", "kubernetes.io/aws-ebs")
		w.database("db-0", "ip-10-0-1-1.ec2.internal", "ebs.csi.aws.com", zone+"us-east-1a")
		w.database("db-1", "ip-10-0-2-1.ec2.internal", "ebs.csi.aws.com", zone+"us-east-1b")
	},
	"aks": func(w *world) {
		const sets = "azure:///subscriptions/0/resourceGroups/mc_shop/providers/Microsoft.Compute/virtualMachineScaleSets/"
		w.labels = []string{"kubernetes.azure.com/cluster=MC_shop", "kubernetes.azure.com/agentpool=main"}
		w.nodes(3, "aks-main-vmss00000#", sets+"aks-main-vmss/virtualMachines/#")
		w.node("akswin000000", sets+"akswin/virtualMachines/0", v1.LabelOSStable+"=windows")
		w.driver("disk.csi.azure.com", true, "default", "managed-csi")
		w.driver("file.csi.azure.com", false, "azurefile", "azurefile-csi")
		w.database("db-0", "aks-main-vmss000001", "disk.csi.azure.com")
		w.budget("db-0", 1)
	},
	"gke": func(w *world) {
		w.version = "v1.33.5-gke.1080000"
		w.nodes(6, "gke-shop-main-#", "gce://shop/europe-west1-b/gke-shop-main-#", "cloud.google.com/gke-nodepool=main")
		w.driver("pd.csi.storage.gke.io", true, "standard-rwo")
		w.class("standard", "kubernetes.io/gce-pd")
		w.database("postgres-1", "gke-shop-main-1", "pd.csi.storage.gke.io")
		w.budget("postgres-1", 0)
	},
	"openshift-vsphere": func(w *world) {
		w.labels = []string{"node.openshift.io/os_id=rhcos"}
		w.nodes(3, "master-#", "vsphere://4201aaaa-0000-4000-8000-00000000000#", controlPlane)
		w.nodes(3, "worker-#", "vsphere://4201bbbb-0000-4000-8000-00000000000#")
		for _, node := range w.objects {
			node.(*v1.Node).Annotations["machine.openshift.io/machine"] = "openshift-machine-api/" + node.(*v1.Node).Name
		}
		w.driver("csi.vsphere.vmware.com", true, "thin-csi")
		kafka, _ := w.database("kafka-0", "worker-1", "csi.vsphere.vmware.com")
		kafka.Labels["strimzi.io/cluster"] = "kafka"
	},
	"talos-proxmox": func(w *world) {
		w.osImage = "Talos (v1.11.3)"
		w.nodes(3, "control-#", "proxmox://cluster-1/10#", controlPlane)
		w.nodes(2, "worker-#", "proxmox://cluster-1/20#")
		w.driver("csi.proxmox.sinextra.dev", true, "proxmox-data")
		w.pod("csi-proxmox", "controller-a", "worker-2", "ReplicaSet").Spec.Containers[0].Name = "csi-attacher"
		w.lease("csi-proxmox", "external-attacher-leader-csi-proxmox-sinextra-dev", "controller-a", 15)
		w.database("db-0", "worker-1", "csi.proxmox.sinextra.dev")
	},
	"k3s-longhorn": func(w *world) {
		w.version = "v1.33.5+k3s1"
		w.node("server", "k3s://server", controlPlane+"=true")
		w.nodes(2, "agent-#", "k3s://agent-#")
		w.driver("driver.longhorn.io", true, "longhorn", "longhorn-static")
		w.class("local-path", "rancher.io/local-path")
		w.pod("kube-system", "coredns-a", "server", "ReplicaSet", "k8s-app=kube-dns")
		w.pod("longhorn-system", "longhorn-csi-plugin-a", "agent-1", "DaemonSet").Spec.Volumes = []v1.Volume{hostPath("/var/lib/kubelet/plugins/driver.longhorn.io")}
		w.database("db-0", "agent-1", "driver.longhorn.io")
		w.database("cache-0", "agent-2", "", v1.LabelHostname+"=agent-2")
	},
	"rook-bare-metal": func(w *world) {
		w.nodes(3, "metal-#", "", controlPlane)
		w.driver("rook-ceph.rbd.csi.ceph.com", true, "ceph-block")
		w.driver("rook-ceph.cephfs.csi.ceph.com", true, "ceph-filesystem")
		for _, node := range []string{"1", "2"} {
			w.pod("rook-ceph", "ctrlplugin-"+node, "metal-"+node, "ReplicaSet").Spec.Containers = []v1.Container{{Name: "csi-attacher"}, {Name: "csi-rbdplugin", Args: []string{"--enable-fencing=true"}}}
		}
		w.lease("rook-ceph", "external-attacher-leader-rook-ceph-rbd-csi-ceph-com", "ctrlplugin-1", 137)
		w.database("db-0", "metal-1", "rook-ceph.rbd.csi.ceph.com")
	},
	"microk8s-mixed": func(w *world) {
		w.labels = []string{"microk8s.io/cluster=true"}
		w.node("aws-frankfurt", "aws:///eu-central-1a/i-0123456789abcdef0")
		w.node("aws-local-zone", "aws:///us-west-2-lax-1a/i-0123456789abcdef1")
		w.node("aws-no-zone", "aws:////i-0123456789abcdef2", v1.LabelTopologyRegion+"=us-gov-west-1")
		w.node("hetzner", "hcloud://4711")
		w.node("robot", "hrobot://4711")
		w.nodes(2, "pve-cluster-#", "proxmox://cluster-#/100")
		w.nodes(2, "pve-uuid-#", "proxmox://11111111-0000-4000-8000-00000000000#")
		w.node("007", "")
		w.driver("csi.example.com", true, "no", "1e3", "fast.example.com")
	},
}

func TestOutputForKnownClusters(t *testing.T) {
	for name, build := range clusters {
		t.Run(name, func(t *testing.T) {
			golden, err := filepath.Abs(filepath.Join("testdata", name))
			must(t, err)
			serve(t, build)
			t.Chdir(t.TempDir())
			report, _ := run(t, 0, "--image=registry.example.com/ha-sidecar:0.2.0", "--dir=ha")
			for file, got := range map[string]string{valuesFile: contentOf(t, "ha/"+valuesFile), powerFile: contentOf(t, "ha/"+powerFile), "report.txt": report} {
				if *rewrite {
					must(t, os.MkdirAll(golden, 0o755))
					must(t, os.WriteFile(filepath.Join(golden, file), []byte(got), 0o644))
				}
				if diff := cmp.Diff(contentOf(t, filepath.Join(golden, file)), got); diff != "" {
					t.Errorf("%s differs; -rewrite accepts that (-want +got):\n%s", file, diff)
				}
			}
		})
	}
}
