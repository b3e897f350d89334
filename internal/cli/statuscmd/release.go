package statuscmd

import (
	"context"
	"path"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const podSecurityLabel = "pod-security.kubernetes.io/enforce"

// ownChart matches the label helm.sh/chart of ha-sidecar's chart.
var ownChart = regexp.MustCompile(`^ha-sidecar-\d`)

// readRelease finds out what the next step needs to know of the chart's objects. It leaves out what the user may not
// read, and the step is then less precise. nodes are those of the leader's report.
func (c *cluster) readRelease(ctx context.Context, leader *v1.Pod, nodes []status.Node) status.Release {
	owner := metav1.GetControllerOf(leader)
	if owner == nil || !ownChart.MatchString(leader.Labels["helm.sh/chart"]) {
		return status.Release{}
	}

	name := strings.TrimSuffix(owner.Name, "-"+leader.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
	d, err := c.AppsV1().Deployments(leader.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return status.Release{}
	}

	hasOldPods := d.Status.ObservedGeneration < d.Generation || d.Status.UpdatedReplicas < d.Status.Replicas
	r := status.Release{Name: d.Annotations["meta.helm.sh/release-name"], RollingOut: hasOldPods || leader.DeletionTimestamp != nil}

	i := slices.IndexFunc(nodes, func(n status.Node) bool { return n.Unmonitored != "" && n.NotReadySince.IsZero() })
	if i < 0 {
		return r
	}
	monitor, err := c.AppsV1().DaemonSets(leader.Namespace).Get(ctx, name+"-node-monitor", metav1.GetOptions{})
	if err != nil {
		return r
	}

	if c.isRefused(ctx, monitor) {
		r.RefusedMonitor = monitor.Name
	}
	r.KubeletDir = c.findOtherKubeletDir(ctx, monitor, nodes[i].Name)
	return r
}

// isRefused reports whether Pod Security keeps a DaemonSet from creating its pods.
func (c *cluster) isRefused(ctx context.Context, ds *appsv1.DaemonSet) bool {
	namespace, err := c.CoreV1().Namespaces().Get(ctx, ds.Namespace, metav1.GetOptions{})
	if err != nil || namespace.Labels[podSecurityLabel] == "privileged" || ds.Status.CurrentNumberScheduled >= ds.Status.DesiredNumberScheduled {
		return false
	}

	// The API server's own configuration can set the level too, as on Talos. Only the text of the event shows that.
	events, err := c.CoreV1().Events(ds.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=FailedCreate,involvedObject.uid=" + string(ds.UID)})
	return err == nil && slices.ContainsFunc(events.Items, func(e v1.Event) bool { return strings.Contains(e.Message, "violates PodSecurity") })
}

// plainPath has no character that helm --set would interpret.
var plainPath = regexp.MustCompile(`^(/[\w.-]+)+$`)

// findOtherKubeletDir returns the directory below which all node plugins of a node register, unless the node monitor
// looks there already.
func (c *cluster) findOtherKubeletDir(ctx context.Context, monitor *appsv1.DaemonSet, node string) string {
	pods, err := c.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
	if err != nil {
		return ""
	}

	dirs := sets.New[string]()
	for _, pod := range pods.Items {
		if dir := kube.KubeletDirOf(pod.Spec.Volumes); plainPath.MatchString(dir) && move.HasStarted(&pod) && move.IsOwnedBy(&pod, "DaemonSet") {
			dirs.Insert(dir)
		}
	}

	// The default is left alone even if the monitor has another directory. On MicroK8s it is only a link to the right one.
	isMounted := func(v v1.Volume) bool { return v.HostPath != nil && dirs.Has(path.Clean(v.HostPath.Path)) }
	if dirs.Len() != 1 || dirs.Has(kube.DefaultKubeletDir) || slices.ContainsFunc(monitor.Spec.Template.Spec.Volumes, isMounted) {
		return ""
	}
	return dirs.UnsortedList()[0]
}
