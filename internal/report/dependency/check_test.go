package dependency

import (
	"errors"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const driver = "csi.example.com"

type objects = []runtime.Object

func meta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name}
}

// aPod is a ready pod in kube-system, named APP-NODE.
func aPod(kind, app, node string, edits ...func(*v1.Pod)) *v1.Pod {
	pod := &v1.Pod{ObjectMeta: meta("kube-system", app+"-"+node), Spec: v1.PodSpec{NodeName: node, Containers: []v1.Container{{Name: app}}}}
	pod.Labels = map[string]string{"k8s-app": app}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: kind, Name: app, Controller: new(true)}}
	pod.Status = v1.PodStatus{Phase: v1.PodRunning, ContainerStatuses: []v1.ContainerStatus{{Name: app, Ready: true}}}
	for _, edit := range edits {
		edit(pod)
	}
	return pod
}

func unready(pod *v1.Pod) { pod.Status.ContainerStatuses[0].Ready = false }

func asPrometheus(pod *v1.Pod) { pod.Labels["app.kubernetes.io/name"] = "prometheus" }

func aWebhook(resource string, edits ...func(*admissionv1.MutatingWebhook)) runtime.Object {
	h := admissionv1.MutatingWebhook{Name: "guard.example.com", Rules: []admissionv1.RuleWithOperations{{
		Operations: []admissionv1.OperationType{"*"},
		Rule:       admissionv1.Rule{APIGroups: []string{"*"}, APIVersions: []string{"v1"}, Resources: []string{resource}},
	}}}
	h.ClientConfig.Service = &admissionv1.ServiceReference{Namespace: "kube-system", Name: "hook"}
	for _, edit := range edits {
		edit(&h)
	}
	return &admissionv1.MutatingWebhookConfiguration{ObjectMeta: meta("", "guard"), Webhooks: []admissionv1.MutatingWebhook{h}}
}

func aLease(holder string, seconds int32) runtime.Object {
	return &coordinationv1.Lease{
		ObjectMeta: meta("kube-system", "external-attacher-leader-csi-example-com"),
		Spec:       coordinationv1.LeaseSpec{HolderIdentity: &holder, LeaseDurationSeconds: &seconds, RenewTime: new(metav1.NowMicro())},
	}
}

// findings adds a database on n1 and on n2. It returns their results on a dead node, and the problems, with ? for a warning.
func findings(t *testing.T, api *fakeapi.Server, networkFenced ...string) string {
	t.Helper()
	pv := &v1.PersistentVolume{ObjectMeta: meta("", "pv")}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: "1"}
	api.Add(pv, &storagev1.CSIDriver{ObjectMeta: meta("", driver)},
		&v1.PersistentVolumeClaim{ObjectMeta: meta("default", "data"), Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"}},
		&v1.Service{ObjectMeta: meta("kube-system", "hook"), Spec: v1.ServiceSpec{Selector: map[string]string{"k8s-app": "hook"}}})
	var pods []status.Pod
	for _, node := range []string{"n1", "n2"} {
		db := aPod("StatefulSet", "db", node)
		db.Namespace = "default"
		db.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
		api.Add(db, &v1.Node{ObjectMeta: meta("", node)})
		pods = append(pods, status.Pod{Namespace: db.Namespace, Name: db.Name, Node: node, DeadNode: status.Outcome{Result: status.Moves, Way: status.Fence}})
	}
	factory := fakeapi.NewInformers(api)
	checker := New(Config{
		Client: api, Informers: factory, Elections: factory.Coordination().V1().Leases().Informer().GetStore(),
		Drivers: volume.ClusterDrivers(nil, nil), Namespace: "kube-system", Pod: "ha-n1", Clock: clock.RealClock{},
		NetworkFenced:  func() []string { return networkFenced },
		HasDetachFence: func(*v1.PersistentVolume) bool { return fakeapi.Get[storagev1.StorageClass](api, "", "detach") != nil },
	})
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	factory.WaitForCacheSync(t.Context().Done())
	result := checker.Check(t.Context())
	move.Qualify(pods, result.Caveats)
	words := []string{string(pods[0].DeadNode.Result), string(pods[1].DeadNode.Result)}
	for _, p := range result.Problems {
		t.Log(p)
		if p.Warning {
			p.Code += "?"
		}
		words = append(words, p.Code)
	}
	return strings.Join(words, " ")
}

func TestWhatAMoveDependsOn(t *testing.T) {
	const fine, rescued, stuck = "Moves Moves", "Delayed Moves WebhookOnOneNode?", "Blocked Moves WebhookOnOneNode"
	type hook = admissionv1.MutatingWebhook
	only := func(key, value string) *metav1.LabelSelector {
		return &metav1.LabelSelector{MatchLabels: map[string]string{key: value}}
	}
	on := func(app, node string, edits ...func(*v1.Pod)) *v1.Pod { return aPod("ReplicaSet", app, node, edits...) }
	optedOut := &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-system", Labels: map[string]string{volume.ScopeKey: "disabled"}}}
	plugin := aPod("DaemonSet", "plugin", "n2")
	plugin.Spec.Volumes = []v1.Volume{{VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/var/lib/kubelet/plugins/" + driver + "/"}}}}
	machine := func(providerID, key string) runtime.Object {
		return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3", Annotations: map[string]string{key: "x"}}, Spec: v1.NodeSpec{ProviderID: providerID}}
	}
	for name, c := range map[string]struct {
		objects objects
		want    string
	}{
		"webhook on Nodes":              {objects{aWebhook("nodes"), on("hook", "n1")}, rescued},
		"webhook on attachments":        {objects{aWebhook("volumeattachments"), on("hook", "n1")}, rescued},
		"webhook on two nodes":          {objects{aWebhook("*/*"), on("hook", "n1"), on("hook", "n2")}, fine},
		"webhook with an unready spare": {objects{aWebhook("nodes"), on("hook", "n1"), on("hook", "n2", unready)}, rescued},
		"webhook in a StatefulSet":      {objects{aWebhook("nodes"), aPod("StatefulSet", "hook", "n1")}, stuck},
		"webhook on a Node's status":    {objects{aWebhook("nodes/*"), on("hook", "n1")}, stuck},
		"webhook that has opted out":    {objects{aWebhook("nodes"), on("hook", "n1"), optedOut}, stuck},
		"webhook on Leases":             {objects{aWebhook("leases"), on("hook", "n1")}, stuck},
		"webhook on its own pod":        {objects{aWebhook("pods"), on("hook", "n1")}, stuck},
		"webhook that exempts itself":   {objects{aWebhook("pods", func(h *hook) { h.NamespaceSelector = only(v1.LabelMetadataName, "default") }), on("hook", "n1")}, rescued},
		"webhook on other pods":         {objects{aWebhook("pods", func(h *hook) { h.ObjectSelector = only("inject", "true") }), on("hook", "n1")}, fine},
		"webhook of another scope":      {objects{aWebhook("nodes", func(h *hook) { h.Rules[0].Scope = new(admissionv1.NamespacedScope) })}, fine},
		"webhook on another resource":   {objects{aWebhook("pods/exec")}, fine},
		"webhook that fails open":       {objects{aWebhook("nodes", func(h *hook) { h.FailurePolicy = new(admissionv1.Ignore) })}, fine},
		"webhook without pods":          {objects{aWebhook("pods")}, "Blocked Blocked WebhookDown"},

		"one attacher":                   {objects{aLease("attacher-n1", 15), on("attacher", "n1")}, "Delayed Moves AttacherOnOneNode?"},
		"attacher on the host's network": {objects{aLease("n2", 15), on("attacher", "n2", func(p *v1.Pod) { p.Spec.HostNetwork = true })}, "Moves Delayed AttacherOnOneNode?"},
		"two attachers":                  {objects{aLease("attacher-n1", 15), on("attacher", "n1"), on("attacher", "n2")}, fine},
		"attacher in a StatefulSet":      {objects{plugin, aPod("StatefulSet", "attacher", "n1")}, "Blocked Moves AttacherOnOneNode?"},
		"attacher that crashes":          {objects{plugin, on("attacher", "n1", unready)}, "Blocked Blocked AttacherDown"},
		"attacher out of sight":          {objects{plugin, aLease("elsewhere", 15)}, fine},
		"attacher of another driver":     {objects{on("attacher", "n1")}, fine},
		"long lease":                     {objects{aLease("attacher-n2", 137), on("attacher", "n1"), on("attacher", "n2")}, "Moves Delayed AttacherLeaseLong?"},
		"long lease out of sight":        {objects{aLease("elsewhere", 137)}, fine + " AttacherLeaseLong?"},

		"one DNS pod":                 {objects{on("kube-dns", "n1")}, fine + " DNSOnOneNode?"},
		"one Prometheus":              {objects{on("server", "n1", asPrometheus)}, fine + " PrometheusOnOneNode?"},
		"two of Prometheus":           {objects{on("server", "n1", asPrometheus), on("server", "n2", asPrometheus)}, fine},
		"one ha-sidecar":              {objects{on("ha", "n1")}, "Blocked Moves"},
		"ha-sidecar in a StatefulSet": {objects{aPod("StatefulSet", "ha", "n1")}, "Blocked Moves"},
		"ha-sidecar with a standby":   {objects{on("ha", "n1"), on("ha", "n2")}, fine},
		"vSphere":                     {objects{machine("vsphere://1", "other")}, fine + " ShutdownNotTrusted?"},
		"Cluster API":                 {objects{machine("aws:///1", "cluster.x-k8s.io/machine")}, fine + " DeletionNotTrusted?"},
		"Cluster API, and detach":     {objects{machine("aws:///1", "cluster.x-k8s.io/machine"), &storagev1.StorageClass{ObjectMeta: meta("", "detach")}}, fine},
		"Cluster API on OpenStack":    {objects{machine("openstack:///1", "cluster.x-k8s.io/machine")}, fine},
	} {
		t.Run(name, func(t *testing.T) {
			api := fakeapi.New()
			for _, obj := range c.objects {
				api.Add(obj.DeepCopyObject())
			}
			if got := findings(t, api); got != c.want {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

func TestDeniedReadIsReported(t *testing.T) {
	for _, resource := range []string{"validatingwebhookconfigurations", "mutatingwebhookconfigurations", "services"} {
		api := fakeapi.New(aWebhook("nodes"))
		api.PrependReactor("*", resource, func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewForbidden(v1.Resource(resource), "", errors.New("no role"))
		})
		if got := findings(t, api); got != "Moves Moves WebhookUnchecked?" {
			t.Errorf("without %s: %s", resource, got)
		}
	}
}

func TestMachineThatIsOffFreesItsAttacher(t *testing.T) {
	withSocket := func(pod *v1.Pod) {
		pod.Spec.Volumes = []v1.Volume{{Name: "socket", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/var/lib/kubelet/plugins/d"}}}}
		pod.Spec.Containers[0].VolumeMounts = []v1.VolumeMount{{Name: "socket"}}
	}
	toleratesAll := func(pod *v1.Pod) { pod.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}} }

	for name, c := range map[string]struct {
		attacher *v1.Pod
		onceOff  status.Result
	}{
		"a StatefulSet":                        {aPod("StatefulSet", "attacher", "n1"), status.Delayed},
		"a Deployment with a hostPath":         {aPod("ReplicaSet", "attacher", "n1", withSocket), status.Delayed},
		"a StatefulSet that tolerates all":     {aPod("StatefulSet", "attacher", "n1", toleratesAll), status.Blocked},
		"such a Deployment that tolerates all": {aPod("ReplicaSet", "attacher", "n1", withSocket, toleratesAll), status.Blocked},
		"a DaemonSet":                          {aPod("DaemonSet", "attacher", "n1"), status.Blocked},
	} {
		run := &check{}
		run.reportLoneAttacher("d.example.com", "", replicas{c.attacher}, everyPod)

		for way, want := range map[status.Way]status.Result{status.PowerFence: c.onceOff, status.MachineOff: c.onceOff, status.Fence: status.Blocked} {
			if got := run.result.risks[0].resultFor(way); got != want {
				t.Errorf("%s, by the way %s: the result is %s, want %s", name, way, got, want)
			}
		}
	}
}

func TestOnlyAnotherReadyPodOfTheWorkloadIsAReadyReplica(t *testing.T) {
	for other, want := range map[*v1.Pod]bool{
		aPod("ReplicaSet", "ha", "n2"):          true,
		aPod("ReplicaSet", "ha", "n2", unready): false,
		aPod("ReplicaSet", "dns", "n2"):         false,
	} {
		api := fakeapi.New(aPod("ReplicaSet", "ha", "n1"), other, &v1.Node{ObjectMeta: meta("", "n1")}, &v1.Node{ObjectMeta: meta("", "n2")})
		factory := fakeapi.NewInformers(api)
		checker := New(Config{Client: api, Informers: factory, Namespace: "kube-system", Pod: "ha-n1", Clock: clock.RealClock{}})
		factory.Start(t.Context().Done())
		t.Cleanup(factory.Shutdown)
		factory.WaitForCacheSync(t.Context().Done())
		if got := checker.HasReadyReplica(); got != want {
			t.Errorf("beside %s with %v: %t", other.Name, other.Status.ContainerStatuses, got)
		}
	}
}
