package initcmd

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

func TestNothingIsDeclaredForTheUser(t *testing.T) {
	for name, build := range clusters {
		serve(t, build)
		values, _ := run(t, 0, "-o=values")
		power, _ := run(t, 0, "-o=power")
		var got struct {
			Cluster      struct{ Fences, Power map[string]string }
			Failover     map[string]string
			RequireProof *bool
		}
		must(t, yaml.Unmarshal([]byte(values+power), &got))
		if len(got.Cluster.Fences)+len(got.Cluster.Power) > 0 || !cmp.Equal(got.Failover, map[string]string{"mode": "observe"}) || got.RequireProof != nil {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestTextFromTheClusterStaysText(t *testing.T) {
	const odd = "x\nadded: 1\r\u0085\u2028\x1b[2J\"'{{id}} #"
	serve(t, func(w *world) {
		w.node("a", "proxmox://"+odd+"/100")
		w.node("b", "aws:///"+odd, v1.LabelTopologyRegion+"="+odd)
		w.driver("csi.example.com", true, odd)
		w.class("other", odd)
	})
	out, _ := run(t, 0)
	if found := regexp.MustCompile(`(?m)^added|[^\n -~]`).FindString(out); found != "" {
		t.Errorf("%q is in\n%s", found, out)
	}
	var got struct {
		Devices []struct{ Parameters map[string]string }
	}
	must(t, yaml.Unmarshal([]byte(strings.Replace(out, "\n---\n", "\n", 1)), &got))
	if len(got.Devices) != 2 || got.Devices[1].Parameters["region"] != odd {
		t.Errorf("the devices are %q", got.Devices)
	}
}

func forbid(cluster string, resources ...string) func(*world) {
	return func(w *world) {
		clusters[cluster](w)
		w.failures = map[string]error{}
		for _, resource := range resources {
			w.failures[resource] = apierrors.NewForbidden(v1.Resource(resource), "", errors.New("no role"))
		}
	}
}

func TestPlanFitsTheCluster(t *testing.T) {
	const driver, systemUUID = "csi.example.com", "4201aaaa-0000-4000-8000-00000000000"
	type texts = []string
	for name, c := range map[string]struct {
		build            func(*world)
		args, has, lacks texts
	}{
		"an empty cluster": {build: func(*world) {}, has: texts{"has no nodes", "has no CSIDriver", "devices: []", "image: '' # FILL IN"}, lacks: texts{"#power"}},
		"one node":         {build: func(w *world) { w.node("a", "") }, has: texts{"no other node to move to"}},
		"an image with a port and a numeric tag": {
			build: func(*world) {}, args: texts{"--image=localhost:5000/ha:1.10"}, has: texts{`image: "localhost:5000/ha:1.10"`},
		},
		"another context, and a namespace that exists": {
			build: func(w *world) { add(w, &v1.Namespace{ObjectMeta: meta("", "ha")}) },
			args:  texts{"--context=c", "-n=ha"}, has: texts{"your current context", "-n ha -f"}, lacks: texts{"create namespace"},
		},
		"an installation is not replaced": {
			build: func(w *world) { w.node("a", ""); w.lease("other", "ha-sidecar-cluster", "a", 15) },
			has:   texts{"WARNING: ha-sidecar cluster already has a Lease in namespace other"}, lacks: texts{"helm install", "helm upgrade", "create secret"},
		},
		"a leftover Lease is no installation": {
			build: func(w *world) {
				w.lease("other", "ha-sidecar-cluster", "a", 15).Spec.RenewTime.Time = time.Now().Add(-time.Hour)
			},
			has: texts{"helm install"},
		},
		"a sidecar keeps its driver": {
			build: func(w *world) { w.driver(driver, true, "fast"); w.lease("csi", "ha-sidecar-csi-example-com", "a", 15) },
			has:   texts{"moves these pods already", "helm install"}, lacks: texts{"#fast"},
		},
		"annotations are respected": {
			build: func(w *world) {
				w.driver(driver, true)
				for _, value := range []string{"detach", "none", "typo"} {
					w.class(value, driver).Annotations[classfence.Annotation] = value
				}
			},
			has: texts{"declares the detach fence already", "fence test detach", "rules out", `is refused: "typo"`}, lacks: texts{"fences:"},
		},
		"an installed ha-sidecar knows whether a test has passed": {
			build: func(w *world) {
				w.driver(driver, true)
				w.class("fast", driver).Annotations[classfence.Annotation] = "detach"
				w.lease("other", "ha-sidecar-cluster", "a", 15)
			},
			has: texts{"declares the detach fence already", "status -A"}, lacks: texts{"fence test fast"},
		},
		"a driver shows the platform": {
			build: func(w *world) {
				w.node("a", "rke2://a").Status.NodeInfo.SystemUUID = strings.ToUpper(systemUUID) + "1"
				add(w, &storagev1.CSINode{ObjectMeta: meta("", "a"), Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: "csi.vsphere.vmware.com"}}}})
			},
			has: texts{"node: a agent: vsphere", `plug: "` + systemUUID + `1"`},
		},
		"Cluster API on Proxmox needs no entry for each node": {
			build: func(w *world) { w.node("a", "proxmox://"+systemUUID+"1") },
			has:   texts{`providerID: "proxmox://{{uuid}}" agent: proxmox`, `plug: "{{uuid}}"`}, lacks: texts{"node: a"},
		},
		"one test does not prove all backends of Trident": {
			build: func(w *world) { w.driver("csi.trident.netapp.io", true, "gold") },
			has:   texts{"can span several backends"},
		},
		"the vendor's own failover is named": {
			build: func(w *world) { w.driver("csi.hpe.com", true, "gold") },
			has:   texts{"Pod Monitor"},
		},
		"clones get no plug": {
			build: func(w *world) {
				w.node("a", "").Status.NodeInfo.SystemUUID = systemUUID + "1"
				w.node("b", "").Status.NodeInfo.SystemUUID = systemUUID + "1"
			},
			args: texts{"--agent=vSphere"}, has: texts{"<<: *vsphere plug: ''"}, lacks: texts{systemUUID},
		},
		"a provider ID wins over --agent": {build: clusters["gke"], args: texts{"--agent=proxmox"}, has: texts{"has no effect", "devices: []"}},
		"machines that no agent can switch": {
			build: func(w *world) {
				w.node("a", "linode://1")
				w.node("b", "hcloud://bm-1")
				w.node("c", "aws:///us-east-1a/i-0123456789abcdef0", "eks.amazonaws.com/compute-type=auto")
				w.node("d", "", "type=virtual-kubelet")
			},
			has: texts{"devices: []", "does not know", "dedicated", "Auto Mode", "Node d: there is no machine"},
		},
		"deletions are never trusted on OpenStack": {
			build: func(w *world) { w.node("a", "openstack:///1", "cluster.x-k8s.io/machine=a") }, has: texts{"fence_openstack"}, lacks: texts{"trustNodeDeletion"},
		},
		"k0s":       {build: func(w *world) { w.version = "v1.33.4+k0s"; w.node("a", "") }, has: texts{"kubeletDir: /var/lib/k0s/kubelet"}},
		"Autopilot": {build: func(w *world) { w.version = "v1.33.4-gke.1"; w.node("gk3-a", "gce://p/z/a") }, has: texts{"enabled: false", "does not admit the node monitor"}},
		"pods that cannot move": {
			build: func(w *world) {
				w.nodes(2, "n#", "")
				w.driver(driver, true)
				w.database("fine-0", "n1", driver)
				w.database("lvm-0", "n1", driver, v1.LabelHostname+"=n1")
				w.database("foreign-0", "n1", "unregistered.example.com")
				bare, _ := w.database("bare-0", "n1", driver)
				bare.OwnerReferences = nil
				_, shared := w.database("shared-0", "n1", driver)
				shared.Spec.AccessModes[0] = v1.ReadWriteMany
				host, _ := w.database("host-0", "n1", driver)
				host.Spec.Volumes = append(host.Spec.Volumes, hostPath("/logs"))
				host.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "host"}}
			},
			has:   texts{"lvm-0: no other node", "foreign-0: no volume", "bare-0: no controller", "shared-0: a volume has a disk filesystem", "host-0: no storage fence"},
			lacks: texts{"fine-0"},
		},
		"a webhook on one node": {
			build: func(w *world) {
				w.nodes(2, "n#", "")
				w.pod("policy", "hook-a", "n1", "ReplicaSet", "app=hook")
				add(w, &v1.Service{ObjectMeta: meta("policy", "hook"), Spec: v1.ServiceSpec{Selector: map[string]string{"app": "hook"}}})
				rule := admissionv1.Rule{APIGroups: texts{""}, APIVersions: texts{"v1"}, Resources: texts{"nodes"}}
				add(w, &admissionv1.ValidatingWebhookConfiguration{ObjectMeta: meta("", "hook"), Webhooks: []admissionv1.ValidatingWebhook{{
					Name: "nodes", Rules: []admissionv1.RuleWithOperations{{Operations: []admissionv1.OperationType{admissionv1.Update}, Rule: rule}},
					ClientConfig: admissionv1.WebhookClientConfig{Service: &admissionv1.ServiceReference{Namespace: "policy", Name: "hook"}},
				}}})
			},
			has: texts{"policy/hook has all its ready pods on node n1"},
		},
		"many pages of pods": {
			build: func(w *world) {
				for i := range 4200 {
					add(w, &v1.Pod{ObjectMeta: meta("web", fmt.Sprint("web-", i))})
				}
			},
			has: texts{"caches 4200 pods", "memory: 97Mi"},
		},
		"no right to list pods": {build: forbid("rook-bare-metal", "pods"), has: texts{"may not list pods", "#ceph-block: network"}, lacks: texts{"does not run"}},
		"no right to list nodes or drivers": {
			build: forbid("eks", "nodes", "csidrivers"), has: texts{"may not list nodes", "mounted EBS volume"}, lacks: texts{"has no nodes", "no CSIDriver", "no other node"},
		},
		"no right to list webhooks": {build: forbid("gke", "validatingwebhookconfigurations"), has: texts{"could not check the admission webhooks"}},
	} {
		t.Run(name, func(t *testing.T) {
			serve(t, c.build)
			out, _ := run(t, 0, c.args...)
			unwrapped := regexp.MustCompile(`\n *(# +)?`).ReplaceAllString(out, " ")
			for _, text := range c.has {
				if !strings.Contains(unwrapped, text) {
					t.Errorf("%q is not in\n%s", text, out)
				}
			}
			for _, text := range c.lacks {
				if strings.Contains(unwrapped, text) {
					t.Errorf("%q is in\n%s", text, out)
				}
			}
		})
	}
}

func TestThePowerFenceIsNotPromisedWhereItCannotHelp(t *testing.T) {
	serve(t, func(w *world) {
		w.node("a", "aws:///eu-west-1a/i-0a", "eks.amazonaws.com/capacityType=SPOT")
		w.node("b", "aws:///eu-west-1a/i-0b", "karpenter.sh/capacity-type=spot")
		w.node("c", "aws:///eu-west-1a/i-0c", "karpenter.sh/capacity-type=on-demand")
		w.driver("topolvm.io", false, "lvm")
		w.driver("zfs.csi.openebs.io", false, "zfs")
	})
	_, report := run(t, 0, "-o=power")
	for _, want := range []string{"Nodes a, b: EC2 cannot stop a Spot instance", "StorageClasses lvm, zfs: the volumes are on the disks of one node"} {
		if !strings.Contains(report, want) {
			t.Errorf("%q is not in\n%s", want, report)
		}
	}
}

func TestOnlyAPodThatKubernetesWouldRunTwiceIsNamed(t *testing.T) {
	wantOutput(t, func(w *world) {
		w.nodes(2, "worker-#", "")
		w.driver("nfs.csi.k8s.io", false, "nfs")
		w.database("db-0", "worker-1", "nfs.csi.k8s.io")

		wiki, _ := w.database("wiki-a", "worker-1", "nfs.csi.k8s.io")
		wiki.OwnerReferences[0].Kind = "ReplicaSet"
		wiki.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "data"}}
	}, "Pod shop/wiki-a: if its machine answered nothing but still ran, and no fence stopped it in time, Kubernetes would start a second writer", "shop/db-0")
}

func TestNFSVolumesAreCoveredWithoutAnyDriver(t *testing.T) {
	build := func(w *world) {
		w.node("a", "")
		w.node("b", "")
		w.class("nfs-client", "cluster.local/nfs-subdir-external-provisioner")
		_, pv := w.database("db-0", "a", "")
		pv.Spec.StorageClassName = "nfs-client"
		pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{NFS: &v1.NFSVolumeSource{Server: "nas", Path: "/db"}}
	}

	wantOutput(t, build, "A pod whose mount goes stale is replaced", "has no CSIDriver")
	wantOutput(t, build, "An nfs: volume has no storage fence", "no volume is an nfs: volume")
}
