package failover

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// rule changes one thing in a cluster in which the pod moves, and lists the reasons other than the verdict.
type rule struct {
	name   string
	lines  []string
	action Action
	codes  []Code
}

const (
	optOut = " annotation=" + volume.ScopeKey + "=disabled"
	optIn  = " annotation=" + volume.ScopeKey + "=enabled"
)

func TestRules(t *testing.T) {
	checkRules(t, base, []rule{
		{"the base moves", nil, ActionMove, nil},

		// A fence, or a kubelet that can stop the pod.
		{"no fence, node Ready", []string{"policy fence=none"}, ActionMove, nil},
		{"no fence, node not Ready", []string{"policy fence=none", "node n1 not-ready"}, ActionRefuse, []Code{CodeNoFence}},
		{"a fence, node not Ready", []string{"node n1 not-ready"}, ActionMove, nil},
		{"network fence, node Ready", []string{"policy fence=network"}, ActionMove, nil},
		{"network fence, node not Ready", []string{"policy fence=network", "node n1 not-ready"}, ActionMove, nil},
		{"network fence, cluster not known", []string{"policy fence=network", "node n1 not-ready", "volume data without-cluster"}, ActionRefuse, []Code{CodeNoFence}},
		{"network fence, cluster not known, node Ready", []string{"policy fence=network", "volume data without-cluster"}, ActionMove, nil},
		{"network fence, address not known", []string{"policy fence=network", "node n1 not-ready without-address"}, ActionRefuse, []Code{CodeNoFence}},
		{"network fence, cluster not known, node off", []string{"policy fence=network", "node n1 not-ready taint=node.kubernetes.io/out-of-service=x:NoExecute", "volume data without-cluster"}, ActionMove, []Code{CodeOutOfService}},
		{"out of service, but Ready", []string{"policy fence=none", "node n1 taint=node.kubernetes.io/out-of-service=x:NoExecute"}, ActionMove, nil},
		{"out of service and not Ready", []string{"policy fence=none", "node n1 not-ready taint=node.kubernetes.io/out-of-service=x:NoExecute"}, ActionMove, []Code{CodeOutOfService}},
		{"shut down, by an unknown cloud", []string{"policy fence=none", "node n1 not-ready taint=node.cloudprovider.kubernetes.io/shutdown:NoSchedule"}, ActionRefuse, []Code{CodeNoFence}},
		{"shut down, and Ready again", []string{"policy fence=none", "node n1 taint=node.cloudprovider.kubernetes.io/shutdown:NoSchedule", "pod db-0 on=n1 uses=data stop=-1h"}, ActionRefuse, []Code{CodeCannotStop}},
		{"a fence, out of service and not Ready", []string{"node n1 not-ready taint=node.kubernetes.io/out-of-service=x:NoExecute"}, ActionMove, []Code{CodeOutOfService}},
		{"our own out-of-service taint", []string{"policy fence=none", "node n1 not-ready taint=node.kubernetes.io/out-of-service=ha-sidecar:NoExecute"}, ActionRefuse, []Code{CodeNoFence}},

		// Only what is on the node.
		{"a pod elsewhere is no user", []string{"pod db-0 on=n2 uses=data", "remove attached data n1"}, ActionReport, []Code{CodeNotAttached}},
		{"an opted-out pod elsewhere is no veto", []string{"volume data modes=RWX", "pod web on=n2 uses=data annotation=ha-sidecar.io/failover=disabled"}, ActionMove, nil},

		// Kubernetes orders the mounts of an evicted pod, whatever it writes.
		{"hostPath", []string{"pod db-0 on=n1 uses=data has=hostPath"}, ActionMove, nil},
		{"another driver", []string{"volume b driver=b.example.com", "pod db-0 on=n1 uses=data,b"}, ActionMove, nil},
		{"hostPath, and the pod does not stop", []string{"pod db-0 on=n1 uses=data has=hostPath stop=-31s"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"local volume", []string{"volume disk local=n1", "pod db-0 on=n1 uses=data,disk"}, ActionRefuse, []Code{CodeNowhereToGo}},

		// Pods that are left alone.
		{"DaemonSet", []string{"pod db-0 on=n1 uses=data owner=DaemonSet/d"}, ActionRefuse, []Code{CodeDaemonSet}},
		{"mirror pod", []string{"pod db-0 on=n1 uses=data annotation=kubernetes.io/config.mirror=x"}, ActionRefuse, []Code{CodeMirror}},
		{"owned by its node", []string{"pod db-0 on=n1 uses=data owner=Node/n1"}, ActionRefuse, []Code{CodeMirror}},
		{"ownerless", []string{"pod db-0 on=n1 uses=data owner=none"}, ActionRefuse, []Code{CodeOwnerless}},
		{"ownerless, allowed", []string{"pod db-0 on=n1 uses=data owner=none annotation=ha-sidecar.io/allow-ownerless=true"}, ActionMove, []Code{CodeOwnerlessAllowed}},
		{"not started", []string{"pod db-0 on=n1 uses=data phase=Pending"}, ActionMove, nil},
		{"a finished pod is ignored", []string{"pod job on=n1 uses=data phase=Succeeded owner=none"}, ActionMove, nil},
		{"only a finished pod", []string{"pod db-0 on=n1 uses=data phase=Failed"}, ActionWait, []Code{CodeDetaching}},
		{"only a finished pod, and no fence", []string{"policy fence=none", "pod db-0 on=n1 uses=data phase=Failed"}, ActionReport, []Code{CodeNoUser}},
		{"being stopped", []string{"pod db-0 on=n1 uses=data stop=20s"}, ActionWait, []Code{CodeBeingStopped}},
		{"being stopped, the kubelet stuck", []string{"pod db-0 on=n1 uses=data stop=-31s"}, ActionMove, []Code{CodeStopStuck}},
		{"being stopped, stuck, no fence", []string{"policy fence=none", "pod db-0 on=n1 uses=data stop=-31s"}, ActionRefuse, []Code{CodeCannotStop}},
		{"being stopped, node not Ready", []string{"node n1 not-ready", "pod db-0 on=n1 uses=data stop=20s"}, ActionMove, nil},
		{"bound to its node", []string{"pod db-0 on=n1 uses=data selector=kubernetes.io/hostname=n1"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"volume bound to the node", []string{"volume data nodes=n1"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"podAffinity to a pod on the node", []string{"pod web on=n1 label=app=web", "pod db-0 on=n1 uses=data near-kubernetes.io/hostname=app=web"}, ActionRefuse, []Code{CodePodAffinity}},
		{"podAffinity to a pod that is gone", []string{"pod db-0 on=n1 uses=data near-kubernetes.io/hostname=app=web"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"podAffinity to a pod on another node", []string{"pod web on=n2 label=app=web", "pod db-0 on=n1 uses=data near-kubernetes.io/hostname=app=web"}, ActionMove, nil},
		{"podAffinity within the zone", []string{
			"node n1 label=topology.kubernetes.io/zone=a", "node n2 label=topology.kubernetes.io/zone=b", "node n3 label=topology.kubernetes.io/zone=a",
			"pod db-0 on=n1 uses=data near-topology.kubernetes.io/zone=app=web", "pod web on=n1 label=app=web",
		}, ActionMove, nil},
		{"podAffinity, alone in the zone", []string{
			"node n1 label=topology.kubernetes.io/zone=a", "node n2 label=topology.kubernetes.io/zone=b", "node n3 label=topology.kubernetes.io/zone=b",
			"pod db-0 on=n1 uses=data near-topology.kubernetes.io/zone=app=web", "pod web on=n1 label=app=web",
		}, ActionRefuse, []Code{CodeNowhereToGo}},

		// Scope.
		{"opted out by annotation", []string{"pod db-0 on=n1 uses=data annotation=ha-sidecar.io/failover=disabled"}, ActionRefuse, []Code{CodeOptedOut}},
		{"opted out by label", []string{"pod db-0 on=n1 uses=data label=ha-sidecar.io/failover=disabled"}, ActionRefuse, []Code{CodeOptedOut}},
		{"annotation over label", []string{"pod db-0 on=n1 uses=data label=ha-sidecar.io/failover=disabled annotation=ha-sidecar.io/failover=enabled"}, ActionMove, nil},
		{"opted out by namespace", []string{"namespace default label=ha-sidecar.io/failover=disabled"}, ActionRefuse, []Code{CodeOptedOut}},
		{"pod over namespace", []string{"namespace default label=ha-sidecar.io/failover=disabled", "pod db-0 on=n1 uses=data label=ha-sidecar.io/failover=enabled"}, ActionMove, nil},
		{"a value that is neither", []string{"pod db-0 on=n1 uses=data label=ha-sidecar.io/failover=no"}, ActionRefuse, []Code{CodeScopeInvalid}},
		{"opted out by claim", []string{"claim data" + optOut}, ActionRefuse, []Code{CodeOptedOut}},
		{"opted out by another driver's claim", []string{"volume b driver=b.example.com" + optOut, "pod db-0 on=n1 uses=data,b"}, ActionRefuse, []Code{CodeOptedOut}},
		{"opted out by StatefulSet", []string{"statefulset db" + optOut}, ActionRefuse, []Code{CodeOptedOut}},
		{"another StatefulSet opts out", []string{"statefulset web" + optOut}, ActionMove, nil},
		{"a ReplicaSet of the same name", []string{"statefulset db" + optOut, "pod db-0 on=n1 uses=data owner=ReplicaSet/db"}, ActionMove, nil},
		{"an opt-out wins over the pod", []string{"statefulset db" + optOut, "pod db-0 on=n1 uses=data" + optIn}, ActionRefuse, []Code{CodeOptedOut}},
		{"claim over namespace", []string{"namespace default" + optOut, "claim data" + optIn}, ActionMove, nil},
		{"a value that is neither, on the claim", []string{"claim data annotation=ha-sidecar.io/failover=off"}, ActionRefuse, []Code{CodeScopeInvalid}},
		{"not opted in", []string{"policy scope=opt-in"}, ActionRefuse, []Code{CodeNotOptedIn}},
		{"opted in by pod", []string{"policy scope=opt-in", "pod db-0 on=n1 uses=data" + optIn}, ActionMove, nil},
		{"opted in by claim", []string{"policy scope=opt-in", "claim data" + optIn}, ActionMove, nil},
		{"opted in by StatefulSet", []string{"policy scope=opt-in", "statefulset db" + optIn}, ActionMove, nil},
		{"opted in by namespace", []string{"policy scope=opt-in", "namespace default" + optIn}, ActionMove, nil},

		// Pauses.
		{"driver paused", []string{"driver annotation=ha-sidecar.io/paused=upgrade"}, ActionRefuse, []Code{CodePaused}},
		{"node paused", []string{"node n1 annotation=ha-sidecar.io/paused=disk_swap"}, ActionRefuse, []Code{CodePaused}},
		{"driver not paused", []string{"driver annotation=ha-sidecar.io/paused=false"}, ActionMove, nil},
		{"node not paused", []string{"node n1 annotation=ha-sidecar.io/paused=No"}, ActionMove, nil},
		{"paused without a reason", []string{"node n1 annotation=ha-sidecar.io/paused="}, ActionRefuse, []Code{CodePaused}},
		{"an empty annotation hides no label", []string{"pod db-0 on=n1 uses=data label=ha-sidecar.io/failover=disabled annotation=ha-sidecar.io/failover="}, ActionRefuse, []Code{CodeOptedOut}},
		{"another node paused", []string{"node n2 annotation=ha-sidecar.io/paused=disk_swap"}, ActionMove, nil},

		// Destinations.
		{"one other node is enough", []string{"node n2 cordoned"}, ActionMove, nil},
		{"all others cordoned", []string{"node n2 cordoned", "node n3 cordoned"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"all others without the driver", []string{"node n2 without-driver", "node n3 without-driver", "policy max-failing-nodes=100%"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"all others tainted", []string{"node n2 taint=x=y:NoSchedule", "node n3 taint=x=y:NoExecute"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"a taint that only advises", []string{"node n2 taint=x=y:PreferNoSchedule", "node n3 cordoned"}, ActionMove, nil},
		{"a held node, though the pod tolerates all", []string{"node n2 held", "node n3 without-driver", "policy max-failing-nodes=100%", "pod db-0 on=n1 uses=data tolerates=*"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"suspect elsewhere", []string{"node n3 cordoned", "verdict data n2 suspect=5m", "policy max-failing-nodes=100%"}, ActionMove, nil},
		{"failing elsewhere", []string{"node n3 cordoned", "verdict data n2", "policy max-failing-nodes=100%"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"another volume failing elsewhere", []string{"node n3 cordoned", "verdict b n2", "policy max-failing-nodes=100%"}, ActionMove, nil},

		// Failures that a move does not fix.
		{"inaccessible everywhere as well", []string{"verdict data everywhere"}, ActionRefuse, []Code{CodeVolumeUnusable}},
		{"perhaps inaccessible everywhere", []string{"verdict data everywhere unconfirmed"}, ActionWait, []Code{CodeMaybeEverywhere}},
		{"data lost as well", []string{"verdict data everywhere state=DataLoss"}, ActionRefuse, []Code{CodeVolumeUnusable}},
		{"degraded as well", []string{"verdict data everywhere state=Degraded"}, ActionMove, nil},
		{"healthy from the controller", []string{"verdict data everywhere state=Healthy"}, ActionMove, nil},

		// Whose volume it is.
		{"claim was recreated", []string{"volume data claim-ref=claim-old"}, ActionRefuse, []Code{CodeClaimMismatch}},
		{"claim names another volume", []string{"volume data2", "volume data names=data2"}, ActionRefuse, []Code{CodeClaimMismatch, CodeDetaching}},
		{"a foreign claim names the volume", []string{
			"namespace shy annotation=ha-sidecar.io/failover=disabled", "claim grab ns=shy names=data", "pod grab ns=shy on=n1 uses=grab phase=Pending",
		}, ActionMove, nil},
		{"a foreign claim of the same name", []string{
			"namespace shy annotation=ha-sidecar.io/failover=disabled", "claim data ns=shy", "pod grab ns=shy on=n1 uses=data phase=Pending",
		}, ActionMove, nil},
		{"a pod of the closure uses a claim that names another's volume", []string{"claim grab names=data", "pod db-0 on=n1 uses=data,grab"}, ActionWait, []Code{CodeClaimMissing}},
		{"unclaimed", []string{"volume data unclaimed"}, ActionRefuse, []Code{CodeClaimMismatch}},
		{"two volumes with one handle (D15)", []string{"volume alias handle=h-data"}, ActionRefuse, []Code{CodeAmbiguousHandle}},

		{"a volume of the closure shares its handle", []string{
			"volume logs", "volume alias handle=h-logs", "pod db-0 on=n1 uses=data,logs", "attached logs n1",
		}, ActionRefuse, []Code{CodeAmbiguousHandle}},
		{"a pod elsewhere uses the shared handle", []string{
			"volume logs", "volume alias handle=h-logs", "pod db-0 on=n1 uses=data,logs", "attached logs n1", "pod web on=n2 uses=alias",
		}, ActionRefuse, []Code{CodeAmbiguousHandle}},
		{"an opted-out pod uses the shared handle", []string{
			"volume logs", "volume alias handle=h-logs", "pod db-0 on=n1 uses=data,logs", "attached logs n1",
			"pod web on=n1 uses=alias annotation=ha-sidecar.io/failover=disabled", "attached alias n1",
		}, ActionRefuse, []Code{CodeAmbiguousHandle}},

		// Missing objects.
		{"caches not synced", []string{"unsynced"}, ActionWait, []Code{CodeNotSynced}},
		{"no CSIDriver", []string{"driver absent"}, ActionRefuse, []Code{CodeDriverMissing}},
		{"no Node", []string{"remove node n1"}, ActionWait, []Code{CodeNodeMissing}},
		{"no PersistentVolume", []string{"remove volume data"}, ActionWait, []Code{CodeVolumeMissing}},
		{"no claim", []string{"remove claim data"}, ActionWait, []Code{CodeClaimMissing, CodeDetaching}},
		{"no claim of the pod's other volume", []string{"pod db-0 on=n1 uses=data,unheard"}, ActionWait, []Code{CodeClaimMissing}},
		{"no Namespace", []string{"remove namespace default"}, ActionWait, []Code{CodeNamespaceMissing}},
		{"no attachment", []string{"remove attached data n1"}, ActionWait, []Code{CodeAttachmentMissing}},
		{"an attachment of another driver", []string{"attached data n1 driver=other.example.com"}, ActionWait, []Code{CodeAttachmentMissing}},
		{"never attached", []string{"attached data n1 not-yet"}, ActionMove, nil},
		{"perhaps attached", []string{"attached data n1 not-yet finalizer"}, ActionMove, nil},
		{"being fenced", []string{"attached data n1 fenced"}, ActionWait, []Code{CodeInProgress}},

		// A broken mount: the node may have the volume again.
		{"broken mount, no other node", []string{"remove node n2", "remove node n3", "verdict data n1 remount"}, ActionMove, nil},
		{"broken mount, no other node, not Ready", []string{"remove node n2", "remove node n3", "node n1 not-ready", "verdict data n1 remount"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"broken mount that another pod keeps staged, no other node", []string{
			"remove node n2", "remove node n3", "volume data modes=RWX", "pod agent on=n1 uses=data owner=DaemonSet/d", "verdict data n1 remount",
		}, ActionRefuse, []Code{CodeDaemonSet, CodeNowhereToGo}},
		{"broken mount beside a lost path, no other node", []string{
			"remove node n2", "remove node n3", "volume b", "attached b n1", "pod db-0 on=n1 uses=data,b", "verdict data n1 remount", "verdict b n1",
		}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"broken mounts on every node are a mass failure", []string{
			"volume b", "volume c", "attached b n2", "attached c n3", "pod db-1 on=n2 uses=b", "pod db-2 on=n3 uses=c", "verdict data n1 remount", "verdict b n2 remount", "verdict c n3 remount",
		}, ActionWait, []Code{CodeBreakerOpen}},

		// Verdicts.
		{"unconfirmed", []string{"verdict data n1 unconfirmed"}, ActionWait, []Code{CodeUnconfirmed}},
		{"mode off", []string{"policy mode=off"}, ActionReport, []Code{CodeModeOff}},
		{"mode observe decides the same", []string{"policy mode=observe"}, ActionMove, nil},
		{"just started", []string{"started"}, ActionWait, []Code{CodeHoldOff}},
	})
}

func TestRulesOnAFailedNode(t *testing.T) {
	checkRules(t, dead, []rule{
		{"the base moves", nil, ActionMove, nil},
		{"not started", []string{"pod db-0 on=n1 uses=data phase=Pending"}, ActionMove, nil},
		{"scheduled after the node died", []string{"pod db-0 on=n1 uses=data phase=Pending", "attached data n1 not-yet"}, ActionMove, nil},
		{"bound to its node", []string{"pod db-0 on=n1 uses=data selector=kubernetes.io/hostname=n1"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"failed by its Lease alone, no fence", []string{"policy fence=none", "node n1"}, ActionRefuse, []Code{CodeNoFence}},

		// Volumes that cannot be fenced.
		{"hostPath", []string{"pod db-0 on=n1 uses=data has=hostPath"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"hostPath, read-only", []string{"pod db-0 on=n1 uses=data has=hostPath:ro"}, ActionMove, nil},
		{"harmless volumes", []string{"pod db-0 on=n1 uses=data has=emptyDir,configMap,secret,projected,downwardAPI"}, ActionMove, nil},
		{"inline volume", []string{"pod db-0 on=n1 uses=data has=inline"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"inline volume, read-only", []string{"pod db-0 on=n1 uses=data has=inline:source-ro"}, ActionMove, nil},
		{"nfs", []string{"pod db-0 on=n1 uses=data has=nfs"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"an unknown volume type", []string{"pod db-0 on=n1 uses=data has=cephfs"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"another driver", []string{"volume b driver=b.example.com", "pod db-0 on=n1 uses=data,b"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"another driver, read-only mount", []string{"volume b driver=b.example.com", "pod db-0 on=n1 uses=data,b:ro"}, ActionMove, nil},
		{"another driver, read-only source", []string{"volume b driver=b.example.com", "pod db-0 on=n1 uses=data,b:source-ro"}, ActionMove, nil},
		{"another driver, for readers only", []string{"volume b driver=b.example.com modes=ROX", "pod db-0 on=n1 uses=data,b"}, ActionMove, nil},
		{"another driver, as a device", []string{"volume b driver=b.example.com", "pod db-0 on=n1 uses=data,b:block"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"another driver, allowed", []string{"volume b driver=b.example.com", "pod db-0 on=n1 uses=data,b annotation=ha-sidecar.io/allow-unsafe-volumes=true"}, ActionMove, []Code{CodeUnsafeAllowed}},
		{"allowed by a value that is not true", []string{"pod db-0 on=n1 uses=data has=hostPath annotation=ha-sidecar.io/allow-unsafe-volumes=yes"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"local volume", []string{"volume disk local=n1", "pod db-0 on=n1 uses=data,disk"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"local volume, allowed, has nowhere to go", []string{"volume disk local=n1", "pod db-0 on=n1 uses=data,disk annotation=ha-sidecar.io/allow-unsafe-volumes=true"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"our own block device is fenced", []string{"pod db-0 on=n1 uses=data:block"}, ActionMove, nil},

		// A machine that is off.
		{"off, hostPath", []string{"node n1 off", "pod db-0 on=n1 uses=data has=hostPath"}, ActionMove, []Code{CodeOutOfService}},
		{"off, nowhere to go", []string{"node n1 off", "node n2 cordoned", "node n3 cordoned"}, ActionMove, []Code{CodeOutOfService}},
		{"off, at the limit of holds", []string{"node n1 off", "node n2 held"}, ActionMove, []Code{CodeOutOfService}},
		{"off, opted out", []string{"node n1 off", "pod db-0 on=n1 uses=data" + optOut}, ActionRefuse, []Code{CodeOutOfService, CodeOptedOut}},
		{"off, paused", []string{"node n1 off annotation=ha-sidecar.io/paused=x"}, ActionRefuse, []Code{CodePaused, CodeOutOfService}},

		// A cordon.
		{"cordoned", []string{"node n1 not-ready cordoned"}, ActionWait, []Code{CodeMaintenance}},
		{"cordoned and off", []string{"node n1 off cordoned"}, ActionMove, []Code{CodeOutOfService}},
		{"cordoned, the pod is being deleted", []string{"node n1 not-ready cordoned", "pod db-0 on=n1 uses=data stop=20s"}, ActionMove, nil},
		{"cordoned, a reboot overtook the unmount", []string{"node n1 not-ready cordoned in-use=data", "remove pod db-0"}, ActionMove, nil},

		// Pods that have ended.
		{"the pod is gone, the volume unmounted", []string{"remove pod db-0"}, ActionWait, []Code{CodeDetaching}},
		{"the pod has failed, the volume is in use", []string{"node n1 not-ready in-use=data", "pod db-0 on=n1 uses=data phase=Failed"}, ActionMove, nil},
		{"the pod has failed and is being deleted", []string{"pod db-0 on=n1 uses=data phase=Failed stop=0s has=hostPath"}, ActionMove, nil},
		{"the pod is gone, no fence", []string{"policy fence=none", "node n1 not-ready in-use=data", "remove pod db-0"}, ActionReport, []Code{CodeNotDetached, CodeNoFence}},

		// A deleted Node.
		{"deleted", []string{"remove node n1"}, ActionMove, nil},
		{"deleted, the pod has failed", []string{"remove node n1", "pod db-0 on=n1 uses=data phase=Failed"}, ActionMove, nil},
		{"deleted, hostPath", []string{"remove node n1", "pod db-0 on=n1 uses=data has=hostPath"}, ActionRefuse, []Code{CodeUnsafeVolume}},
		{"deleted, no fence", []string{"remove node n1", "policy fence=none"}, ActionRefuse, []Code{CodeNoFence}},
		{"deleted with its addresses", []string{"remove node n1", "policy fence=network"}, ActionRefuse, []Code{CodeNoFence}},
		{"deleted, which is trusted", []string{"remove node n1", "policy fence=none trust-node-deletion"}, ActionMove, []Code{CodeOutOfService}},
		{"deleted, which is trusted, network fence", []string{"remove node n1", "policy fence=network trust-node-deletion"}, ActionMove, []Code{CodeOutOfService}},
		{"not deleted, though that would be trusted", []string{"policy fence=none trust-node-deletion"}, ActionRefuse, []Code{CodeNoFence}},
		{"deleted while it was Ready", []string{"remove node n1", "policy trust-node-deletion", "verdict data n1"}, ActionWait, []Code{CodeNodeMissing}},
	})
}

// With no pod left to ask, the claim and its namespace decide.
func TestScopeOfALeftoverVolume(t *testing.T) {
	leftover := func(lines ...string) *world {
		return dead("node n1 not-ready in-use=data", "remove pod db-0").add(lines...)
	}
	checkRules(t, leftover, []rule{
		{"the claim opts out", []string{"claim data" + optOut}, ActionRefuse, []Code{CodeOptedOut}},
		{"the namespace opts out", []string{"namespace default" + optOut}, ActionRefuse, []Code{CodeOptedOut}},
		{"claim over namespace", []string{"namespace default" + optOut, "claim data" + optIn}, ActionMove, nil},
		{"nothing opts in", []string{"policy scope=opt-in"}, ActionRefuse, []Code{CodeNotOptedIn}},
		{"the claim opts in", []string{"policy scope=opt-in", "claim data" + optIn}, ActionMove, nil},
		{"the namespace opts in", []string{"policy scope=opt-in", "namespace default" + optIn}, ActionMove, nil},
		{"an earlier leader moved its pod", []string{"policy scope=opt-in", "node n1 not-ready in-use=data held-for=data"}, ActionMove, nil},
	})
	w := dead("policy scope=opt-in", "node n1 not-ready in-use=data", "statefulset db"+optIn)
	wantAnswer(t, w.decide(), "data", ActionMove)
	wantAnswer(t, w.add("remove pod db-0").decide(), "data", ActionMove)
}

func TestRulesWithoutAttachments(t *testing.T) {
	const replica = "pod db-0 on=n1 uses=data owner=ReplicaSet/web"
	stale := func(lines ...string) *world {
		return base("driver attach-not-required", "remove attached data n1", "verdict data n1 remount").add(lines...)
	}
	checkRules(t, stale, []rule{
		{"shared", []string{"volume data modes=RWX", replica}, ActionMove, nil},
		{"shared, no other node", []string{"volume data modes=RWX", "remove node n2", "remove node n3"}, ActionMove, nil},
		{"shared, with a local filesystem", []string{"volume data modes=RWX fs=ext4"}, ActionRefuse, []Code{CodeUnorderedMounts}},
		{"shared, as a device", []string{"volume data modes=RWX block"}, ActionRefuse, []Code{CodeUnorderedMounts}},
		{"of an unknown kind", nil, ActionRefuse, []Code{CodeUnorderedMounts}},
		{"of an unknown kind, allowed", []string{replica + " annotation=ha-sidecar.io/allow-unsafe-volumes=true"}, ActionMove, []Code{CodeUnsafeAllowed}},
		{"on the network by its type", []string{"volume data fs=NFS"}, ActionMove, nil},
		{"on the network by the node's report", []string{"volume data fs=ext4", "verdict data n1 on-network"}, ActionMove, nil},
		{"for one node, in a ReplicaSet", []string{"volume data fs=nfs", replica}, ActionRefuse, []Code{CodeUnorderedMounts}},
		{"beside a volume of an unknown kind", []string{"volume data modes=RWX", "volume b", "pod db-0 on=n1 uses=data,b"}, ActionRefuse, []Code{CodeUnorderedMounts}},
		{"another PersistentVolume has the share", []string{"volume data modes=RWX", "volume alias modes=RWX handle=h-data"}, ActionMove, nil},
		{"an unbound PersistentVolume has the share", []string{"volume data modes=RWX", "volume alias modes=RWX handle=h-data unclaimed"}, ActionMove, nil},
		{"the pod does not stop", []string{"volume data modes=RWX", replica + " stop=-31s"}, ActionRefuse, []Code{CodeCannotStop}},
		{"the pod is gone", []string{"remove pod db-0"}, ActionReport, []Code{CodeNotAttached}},
		{"the node has failed", []string{"volume data modes=RWX", "node n1 not-ready"}, ActionRefuse, []Code{CodeAttachNotRequired}},
		{"the machine is off", []string{replica, "node n1 off"}, ActionMove, []Code{CodeOutOfService}},
	})
}

func checkRules(t *testing.T, start func(...string) *world, rules []rule) {
	t.Helper()
	for _, tc := range rules {
		t.Run(tc.name, func(t *testing.T) {
			w := start(tc.lines...)
			a, ok := answerTo(w.decide(), "data", "n1")
			if !ok {
				t.Fatal("no answer")
			}
			got := slices.DeleteFunc(codes(a), func(c Code) bool { return c == CodeConfirmedInaccessible })
			if a.Action != tc.action {
				t.Errorf("action %s, want %s: %+v", a.Action, tc.action, a.Reasons)
			}
			if diff := cmp.Diff(tc.codes, got, cmpopts.EquateEmpty()); diff != "" {
				t.Errorf("reasons (-want +got):\n%s", diff)
			}
			for _, r := range a.Reasons {
				if r.Message == "" {
					t.Errorf("%s has no message", r.Code)
				}
			}
		})
	}
}

// Each pod fits on some node, but no node fits both.
func TestPodsOfAnExclusiveVolumeGoTogether(t *testing.T) {
	for modes, want := range map[string]Action{"RWO": ActionRefuse, "RWX": ActionMove} {
		w := newWorld("node n1", "node n2", "node n3", "volume shared modes="+modes,
			"volume a nodes=n1,n2", "volume b nodes=n1,n3", "pod a-0 on=n1 uses=shared,a", "pod b-0 on=n1 uses=shared,b",
			"attached shared n1", "attached a n1", "attached b n1", "verdict shared n1")
		a, _ := answerTo(w.decide(), "shared", "n1")
		if a.Action != want || want == ActionRefuse && a.Primary().Code != CodeNowhereToGo {
			t.Errorf("%s: %s %v", modes, a.Action, codes(a))
		}
	}
}

func TestPodOfAnotherNodeIsIgnored(t *testing.T) {
	w := base("volume data modes=RWX", "pod web on=n2 uses=data")
	s := w.snapshot()
	s.Pods["n1"] = append(s.Pods["n1"], w.pods["default/web"])
	if a, _ := answerTo(decide(s, w.now), "data", "n1"); len(a.Closure.Pods) != 1 {
		t.Errorf("closure %+v", a.Closure)
	}
}

// A node that is cordoned and down is expected back, unless the volume itself is reported as failing.
func TestMaintenanceIsWaitedFor(t *testing.T) {
	for line, want := range map[string]Code{
		"verdict data n1 source=node":       CodeMaintenance,
		"verdict data n1 source=pod-status": CodeConfirmedInaccessible,
	} {
		w := base("node n1 not-ready cordoned", line)
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Primary().Code != want {
			t.Errorf("%s: %s %v, want %s", line, a.Action, codes(a), want)
		}
		w.add("node n1 not-ready")
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove {
			t.Errorf("%s, uncordoned: %s %v", line, a.Action, codes(a))
		}
	}
}

func TestMaintenanceIsWaitedForUntilItsTimeout(t *testing.T) {
	w := dead("node n1 not-ready cordoned", "verdict data n1 source=node age=0s")
	w.now = noon.Add(5*time.Minute - time.Second)
	d := w.decide()
	wantAnswer(t, d, "data", ActionWait, CodeMaintenance)
	if w.now = w.now.Add(time.Second); !d.Look.Equal(w.now) {
		t.Errorf("the next decision is at %v, want %v", d.Look, w.now)
	}
	wantAnswer(t, w.decide(), "data", ActionMove)
}

// Only the first answer about a closure is carried out, so it must not wait while a later one moves.
func TestVolumesOfAClosureEndTheWaitForMaintenanceTogether(t *testing.T) {
	for _, other := range []string{"verdict log n1", "verdict log n1 source=node age=5m"} {
		d := dead("node n1 not-ready cordoned", "volume log", "attached log n1", "pod db-0 on=n1 uses=data,log", other).decide()
		if got := movedPods(d); !slices.Equal(got, []string{"db-0"}) {
			t.Errorf("%s: %v move: %+v", other, got, d.Answers)
		}
	}
}

// The claim of a generic ephemeral volume is deleted with its pod.
func TestEphemeralVolumeMovesWithItsPodAndIsNotRefusedAfterwards(t *testing.T) {
	const scratch = "db-0-vol-0"
	w := newWorld("node n1", "node n2", "volume "+scratch, "attached "+scratch+" n1", "pod db-0 on=n1 has=ephemeral", "verdict "+scratch+" n1")
	wantAnswer(t, w.decide(), scratch, ActionRefuse, Code(move.LeftToKubernetes))

	w.add("pod db-0 on=n1 has=ephemeral annotation=" + volume.ScopeKey + "=enabled")
	wantAnswer(t, w.decide(), scratch, ActionMove)
	for _, line := range []string{"remove claim " + scratch, "volume next", "claim " + scratch + " names=next"} {
		if a, _ := answerTo(w.add("remove pod db-0", line).decide(), scratch, "n1"); len(a.Against()) != 1 || a.Primary().Code != CodeDetaching {
			t.Errorf("%s: %s %v", line, a.Action, codes(a))
		}
	}
}

// A failing volume whose pod was deleted is Kubernetes' to detach. If its node does not
// unmount it in time, it is fenced, Ready or not; without a fence that is reported.
func TestLeftoverAttachment_B6(t *testing.T) {
	for name, tc := range map[string]struct {
		lines       []string
		first, last Action
		code        Code
	}{
		"ready":             {nil, ActionWait, ActionMove, CodeConfirmedInaccessible},
		"not ready":         {[]string{"node n1 not-ready"}, ActionWait, ActionMove, CodeConfirmedInaccessible},
		"ready, no fence":   {[]string{"policy fence=none"}, ActionReport, ActionReport, CodeNotDetached},
		"another pod there": {[]string{"pod db-1 on=n1 uses=data"}, ActionMove, ActionMove, CodeConfirmedInaccessible},
	} {
		t.Run(name, func(t *testing.T) {
			w := base("remove pod db-0").add(tc.lines...)
			if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != tc.first {
				t.Errorf("at first: %s %v", a.Action, codes(a))
			}
			w.now = w.now.Add(idleGrace)
			if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != tc.last || a.Primary().Code != tc.code {
				t.Errorf("after %v: %s %v, want %s %s", idleGrace, a.Action, codes(a), tc.last, tc.code)
			}
		})
	}
}

// After the pod is deleted, a volume that stays attached is evidence of the failure, confirmed or not.
func TestLeftoverOfADeletedPodIsMovedWhenSuspect_B6(t *testing.T) {
	for verdict, grace := range map[string]time.Duration{
		"verdict data n1 suspect=10m":             idleGrace,
		"verdict data n1 suspect=10m unconfirmed": flushGrace, // it may be writing
	} {
		w := base("remove pod db-0", verdict)
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionWait || a.Primary().Code != CodeDetaching {
			t.Errorf("%s: %s %v", verdict, a.Action, codes(a))
		}
		w.now = w.now.Add(grace - time.Second)
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionWait {
			t.Errorf("%s, a second too early: %s %v", verdict, a.Action, codes(a))
		}
		w.now = w.now.Add(time.Second)
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove {
			t.Errorf("%s: %s %v", verdict, a.Action, codes(a))
		}
		// For a pod that came later the old report is no evidence.
		w.add("pod db-1 on=n1 uses=data")
		if a, _ := answerTo(w.decide(), "data", "n1"); a.Action == ActionMove {
			t.Errorf("%s: moved a pod that came later: %v", verdict, codes(a))
		}
	}
}

// BenchmarkDecide decides on the volumes of one node.
func BenchmarkDecide(b *testing.B) {
	for _, bc := range []struct {
		name        string
		nodes, pods int
		dead        bool
		// uses lists the claims of a pod, with # for its number.
		uses string
	}{
		{"Ready", 5000, 100, false, "v#"},
		{"Dead", 100, 1000, true, "v#"},
		{"Shared", 100, 100, true, "shared"},
		{"SharedAndOwn", 100, 100, true, "shared,v#"},
	} {
		w := newWorld("policy max-failing-nodes=100% moves-per-minute=1000")
		for i := range bc.nodes {
			w.add(fmt.Sprintf("node n%d", i))
		}
		if bc.dead {
			w.add("node n1 not-ready")
		}
		for i := range bc.pods {
			uses := strings.ReplaceAll(bc.uses, "#", fmt.Sprint(i))
			w.add(fmt.Sprintf("pod p-%d on=n1 uses=%s", i, uses))
			for name := range strings.SplitSeq(uses, ",") {
				w.add("volume "+name, "attached "+name+" n1", "verdict "+name+" n1")
			}
		}
		s := w.add("volume shared modes=RWX").snapshot()
		b.Run(bc.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if d := decide(s, w.now); d.Answers[0].Action != ActionMove {
					b.Fatal(d.Answers[0])
				}
			}
		})
	}
}

func TestUntrustedShutdownTaintMovesNothingWithoutAFence(t *testing.T) {
	for trust, want := range map[volume.ShutdownTrust]Action{volume.TrustShutdownAuto: ActionRefuse, volume.TrustShutdownAlways: ActionMove} {
		w := base("policy fence=none", "node n1 not-ready taint=node.cloudprovider.kubernetes.io/shutdown:NoSchedule")
		w.nodes["n1"].Spec.ProviderID, w.policy.TrustShutdown = "vsphere://4237a1f0", trust
		a, _ := answerTo(w.decide(), "data", "n1")
		if a.Action != want || want == ActionRefuse && !strings.Contains(a.Primary().Message, "--trust-shutdown-taint") {
			t.Errorf("%s: %+v, want %s", trust, a, want)
		}
	}
}

func TestOptInWithAnotherValueIsRefusedByName(t *testing.T) {
	for _, value := range []string{"false", "True"} {
		for _, pod := range []string{"owner=none annotation=" + volume.AnnotationAllowOwnerless, "has=hostPath annotation=" + volume.AnnotationAllowUnsafe} {
			a, _ := answerTo(dead("pod db-0 on=n1 uses=data "+pod+"="+value).decide(), "data", "n1")
			if a.Action != ActionRefuse || !strings.Contains(a.Primary().Message, ` is "`+value+`", not "true"`) {
				t.Errorf("%s=%s: %+v", pod, value, a)
			}
		}
	}
}
