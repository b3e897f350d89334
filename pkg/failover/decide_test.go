package failover

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Each case changes one thing in a cluster in which the pod moves, and lists the reasons other than
// the verdict.
func TestRules(t *testing.T) {
	for _, tc := range []struct {
		name   string
		lines  []string
		action Action
		codes  []Code
	}{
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
		{"shut down, by the cloud", []string{"policy fence=none", "node n1 not-ready taint=node.cloudprovider.kubernetes.io/shutdown:NoSchedule"}, ActionMove, []Code{CodeOutOfService}},
		{"shut down, and Ready again", []string{"policy fence=none", "node n1 taint=node.cloudprovider.kubernetes.io/shutdown:NoSchedule", "pod db-0 on=n1 uses=data stop=-1h"}, ActionRefuse, []Code{CodeCannotStop}},
		{"a fence, out of service and not Ready", []string{"node n1 not-ready taint=node.kubernetes.io/out-of-service=x:NoExecute"}, ActionMove, []Code{CodeOutOfService}},
		{"our own out-of-service taint", []string{"policy fence=none", "node n1 not-ready taint=node.kubernetes.io/out-of-service=ha-sidecar:NoExecute"}, ActionRefuse, []Code{CodeNoFence}},

		// Only what is on the node.
		{"a pod elsewhere is no user", []string{"pod db-0 on=n2 uses=data", "remove attached data n1"}, ActionReport, []Code{CodeNotAttached}},
		{"an opted-out pod elsewhere is no veto", []string{"volume data modes=RWX", "pod web on=n2 uses=data annotation=ha-sidecar.io/failover=disabled"}, ActionMove, nil},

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
		{"local volume", []string{"volume disk local=n1", "pod db-0 on=n1 uses=data,disk"}, ActionRefuse, []Code{CodeUnsafeVolume, CodeNowhereToGo}},
		{"local volume, allowed, has nowhere to go", []string{"volume disk local=n1", "pod db-0 on=n1 uses=data,disk annotation=ha-sidecar.io/allow-unsafe-volumes=true"}, ActionRefuse, []Code{CodeUnsafeAllowed, CodeNowhereToGo}},
		{"our own block device is fenced", []string{"pod db-0 on=n1 uses=data:block"}, ActionMove, nil},

		// Attachments.
		{"attachRequired=false", []string{"driver attach-not-required"}, ActionRefuse, []Code{CodeAttachNotRequired}},

		// Pods that are left alone.
		{"DaemonSet", []string{"pod db-0 on=n1 uses=data owner=DaemonSet/d"}, ActionRefuse, []Code{CodeDaemonSet}},
		{"mirror pod", []string{"pod db-0 on=n1 uses=data annotation=kubernetes.io/config.mirror=x"}, ActionRefuse, []Code{CodeMirror}},
		{"owned by its node", []string{"pod db-0 on=n1 uses=data owner=Node/n1"}, ActionRefuse, []Code{CodeMirror}},
		{"ownerless", []string{"pod db-0 on=n1 uses=data owner=none"}, ActionRefuse, []Code{CodeOwnerless}},
		{"ownerless, allowed", []string{"pod db-0 on=n1 uses=data owner=none annotation=ha-sidecar.io/allow-ownerless=true"}, ActionMove, []Code{CodeOwnerlessAllowed}},
		{"not started", []string{"pod db-0 on=n1 uses=data phase=Pending"}, ActionRefuse, []Code{CodeNotStarted}},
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
		{"suspect elsewhere", []string{"node n3 cordoned", "verdict data n2 suspect=5m", "policy max-failing-nodes=100%"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"another volume suspect elsewhere", []string{"node n3 cordoned", "verdict b n2 suspect=5m", "policy max-failing-nodes=100%"}, ActionMove, nil},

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
		}, ActionRefuse, []Code{CodeAmbiguousHandle, CodeOptedOut}},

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
		{"never attached", []string{"attached data n1 not-yet"}, ActionWait, []Code{CodeAttachmentMissing}},
		{"perhaps attached", []string{"attached data n1 not-yet finalizer"}, ActionMove, nil},
		{"being fenced", []string{"attached data n1 fenced"}, ActionWait, []Code{CodeInProgress}},

		// A broken mount: the node may have the volume again.
		{"broken mount, no other node", []string{"remove node n2", "remove node n3", "verdict data n1 remount"}, ActionMove, nil},
		{"broken mount, no other node, not Ready", []string{"remove node n2", "remove node n3", "node n1 not-ready", "verdict data n1 remount"}, ActionRefuse, []Code{CodeNowhereToGo}},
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
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := base().add(tc.lines...)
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

// A network fence affects all pods of a failed node, so any of them can veto it.
func TestNetworkFenceTakesTheWholeNode(t *testing.T) {
	w := base("policy fence=network", "volume b", "attached b n1", "pod b-0 on=n1 uses=b", "pod other on=n1 has=emptyDir")
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove || len(a.Closure.Pods) != 1 {
		t.Fatalf("Ready: %s %+v", a.Action, a.Closure)
	}
	w.add("node n1 not-ready")
	if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != ActionMove || len(a.Closure.Pods) != 2 || len(a.Closure.Volumes) != 2 {
		t.Fatalf("not Ready: %s %+v", a.Action, a.Closure)
	}
	w.add("pod b-0 on=n1 uses=b owner=none")
	wantAnswer(t, w.decide(), "data", ActionRefuse, CodeOwnerless)
}

func TestPodOfAnotherNodeIsIgnored(t *testing.T) {
	w := base("volume data modes=RWX", "pod web on=n2 uses=data")
	s := w.snapshot()
	s.Pods["n1"] = append(s.Pods["n1"], w.pods["default/web"])
	if a, _ := answerTo(Decide(s, w.now), "data", "n1"); len(a.Closure.Pods) != 1 {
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

// BenchmarkDecide decides on 100 failing volumes of one node among 5,000.
func BenchmarkDecide(b *testing.B) {
	w := newWorld("policy max-failing-nodes=100% moves-per-minute=1000")
	for i := range 5000 {
		w.add(fmt.Sprintf("node n%d", i))
	}
	for i := range 100 {
		w.add(fmt.Sprintf("volume v%d", i), fmt.Sprintf("pod p-%d on=n1 uses=v%d", i, i),
			fmt.Sprintf("attached v%d n1", i), fmt.Sprintf("verdict v%d n1", i))
	}
	s := w.snapshot()
	b.ReportAllocs()
	for b.Loop() {
		if d := Decide(s, w.now); d.Answers[0].Action != ActionMove {
			b.Fatal(d.Answers[0])
		}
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
			a, _ := answerTo(base("pod db-0 on=n1 uses=data "+pod+"="+value).decide(), "data", "n1")
			if a.Action != ActionRefuse || !strings.Contains(a.Primary().Message, `=true (not "`+value+`")`) {
				t.Errorf("%s=%s: %+v", pod, value, a)
			}
		}
	}
}
