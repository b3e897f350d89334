package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	leasePrefix = "ha-sidecar-"
	// nodeControllerLease is of a process that has no status.
	nodeControllerLease = leasePrefix + "nodecontroller"
)

// cluster is the user's connection to the API server.
type cluster struct {
	config *rest.Config
	core   coreclient.CoreV1Interface
	leases coordinationclient.CoordinationV1Interface
}

func newCluster(kubeconfig clientcmd.ClientConfig) (c *cluster, err error) {
	c = &cluster{}
	if c.config, err = kubeconfig.ClientConfig(); clientcmd.IsEmptyConfig(err) {
		return nil, errors.New("there is no kubeconfig: set KUBECONFIG or --kubeconfig")
	} else if err != nil {
		return nil, fmt.Errorf("reading the kubeconfig: %w", err)
	}
	c.config.QPS = -1
	if c.core, err = coreclient.NewForConfig(c.config); err == nil {
		c.leases, err = coordinationclient.NewForConfig(c.config)
	}
	if err != nil {
		return nil, fmt.Errorf("creating a client from the kubeconfig: %w", err)
	}
	return c, nil
}

// collect asks the leaders of a namespace, or of all. One that does not answer gets a report with that problem.
func (c *cluster) collect(ctx context.Context, namespace string, query url.Values) ([]status.Report, error) {
	list, err := c.leases.Leases(namespace).List(ctx, metav1.ListOptions{FieldSelector: "metadata.namespace!=" + v1.NamespaceNodeLease, TimeoutSeconds: new(int64(timeout / time.Second))})
	if apierrors.IsForbidden(err) && namespace == "" {
		return nil, fmt.Errorf("searching for ha-sidecar's Leases: %w; name its namespace with --ha-sidecar-namespace", err)
	} else if err != nil {
		return nil, fmt.Errorf("searching for ha-sidecar's Leases: %w", err)
	}
	leases := slices.DeleteFunc(list.Items, func(l coordinationv1.Lease) bool {
		return !strings.HasPrefix(l.Name, leasePrefix) || l.Name == nodeControllerLease
	})
	if len(leases) == 0 {
		return nil, fmt.Errorf("no ha-sidecar has started in %s: there is no Lease %s*. If it is installed, check its pods and their logs",
			cmp.Or(namespace, "this cluster"), leasePrefix)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reports, errs := make([]status.Report, len(leases)), make([]error, len(leases))
	var wg sync.WaitGroup
	for i := range leases {
		wg.Go(func() { reports[i], errs[i] = c.askLeader(ctx, &leases[i], query) })
	}
	wg.Wait()
	return reports, cmp.Or(errs...)
}

// askLeader returns the report of a Lease's holder. It fails only if the query is wrong.
func (c *cluster) askLeader(ctx context.Context, lease *coordinationv1.Lease, query url.Values) (status.Report, error) {
	holder, _, _ := strings.Cut(ptr.Deref(lease.Spec.HolderIdentity, ""), "_")
	failed := func(code, message, remedy string) (status.Report, error) {
		return status.Report{Instance: status.Instance{
			Name: strings.TrimPrefix(lease.Name, leasePrefix), Namespace: lease.Namespace, Lease: lease.Name, Leader: holder,
			Problems: []status.Problem{{Code: code, Message: message, Remedy: remedy}},
		}}, nil
	}
	pods, err := c.findHolders(ctx, lease.Namespace, holder)
	switch {
	case err != nil:
		return failed(status.Unreachable, err.Error(), "you need to list pods in namespace "+lease.Namespace)
	case len(pods) == 0:
		holder = ""
		return failed(status.NoLeader, fmt.Sprintf("no running pod holds Lease %s/%s", lease.Namespace, lease.Name),
			"check ha-sidecar's pods and their logs; if it was uninstalled, delete that Lease")
	}
	var errs []error
	for _, pod := range pods {
		for _, port := range endpointPorts(pod) {
			report, err := c.requestFrom(ctx, pod, port, query)
			switch {
			case errors.As(err, new(queryError)):
				return report, err
			case err != nil:
				errs = append(errs, err)
			case report.Instance.Lease == lease.Name:
				report.Instance.Leader = pod.Name
				report.Instance.Problems = append(report.Instance.Problems, c.checkReplicas(ctx, pod)...)
				return report, nil
			}
		}
	}
	switch others := slices.DeleteFunc(slices.Clone(errs), func(err error) bool { return errors.Is(err, errNoPage) }); {
	case len(others) > 0:
		return failed(status.Unreachable, others[0].Error(),
			"you need to create pods/portforward in namespace "+pods[0].Namespace+"; if the leader's node has just failed, ask again in half a minute")
	case len(errs) > 0:
		return failed(status.TooOld, "pod "+pods[0].Name+" does not serve "+status.Path, "upgrade ha-sidecar, and check that its container has --http-endpoint")
	}
	return failed(status.NoEndpoint, "ha-sidecar in pod "+pods[0].Name+" serves no HTTP", "add --http-endpoint=:8080, or another free port, to its arguments")
}

// findHolders returns the running pods that may be the holder, which is a pod's name or, on the host's network, a
// node's. With --leader-election-namespace the pod is in another namespace than its Lease.
func (c *cluster) findHolders(ctx context.Context, namespace, holder string) (pods []*v1.Pod, err error) {
	if holder == "" {
		return nil, nil
	}
	for i, search := range []struct {
		namespace string
		fields    fields.Set
	}{
		{namespace, fields.Set{"metadata.name": holder}},
		{namespace, fields.Set{"spec.nodeName": strings.ToLower(holder), "spec.hostNetwork": "true"}},
		{metav1.NamespaceAll, fields.Set{"metadata.name": holder}},
	} {
		search.fields["status.phase"] = string(v1.PodRunning)
		list, err := c.core.Pods(search.namespace).List(ctx, metav1.ListOptions{FieldSelector: search.fields.String()})
		if err != nil && i == 0 {
			return nil, fmt.Errorf("searching for the leader's pod: %w", err)
		}
		for j := 0; err == nil && j < len(list.Items); j++ {
			pods = append(pods, &list.Items[j])
		}
		if len(pods) > 0 {
			break
		}
	}
	return pods, nil
}

var endpointFlag = regexp.MustCompile(`-(?:http[-_]endpoint|metrics[-_]address)[= ]\S*:(\d+)`)

// endpointPorts returns the ports on which ha-sidecar may listen. In a vendor's pod its container has any name, so
// other sidecars are ruled out only if an image shows which is ha-sidecar.
func endpointPorts(pod *v1.Pod) (ports []string) {
	isOurs := func(c v1.Container) bool { return strings.Contains(c.Name+c.Image, "ha-sidecar") }
	for _, c := range pod.Spec.Containers {
		line := strings.Join(slices.Concat(c.Command, c.Args), " ")
		for _, env := range c.Env {
			line = strings.ReplaceAll(line, "$("+env.Name+")", env.Value)
		}
		if found := endpointFlag.FindAllStringSubmatch(line, -1); found != nil && (isOurs(c) || !slices.ContainsFunc(pod.Spec.Containers, isOurs)) {
			ports = append(ports, found[len(found)-1][1])
		}
	}
	return ports
}

// checkReplicas requires a standby on another node than the leader's.
func (c *cluster) checkReplicas(ctx context.Context, leader *v1.Pod) []status.Problem {
	shared := maps.Clone(leader.Labels)
	for _, own := range []string{appsv1.DefaultDeploymentUniqueLabelKey, appsv1.ControllerRevisionHashLabelKey, appsv1.StatefulSetPodNameLabel, appsv1.PodIndexLabel} {
		delete(shared, own)
	}
	list, err := c.core.Pods(leader.Namespace).List(ctx, metav1.ListOptions{LabelSelector: labels.Set(shared).String()})
	if err != nil || slices.ContainsFunc(list.Items, func(pod v1.Pod) bool {
		return pod.Status.Phase == v1.PodRunning && pod.DeletionTimestamp == nil && pod.Spec.NodeName != leader.Spec.NodeName &&
			pod.Spec.Containers[0].Name == leader.Spec.Containers[0].Name
	}) {
		return nil
	}
	return []status.Problem{{
		Code: status.OneReplica, Warning: true,
		Message: fmt.Sprintf("ha-sidecar runs only on node %s; if that node fails, nothing is moved until Kubernetes has replaced pod %s", leader.Spec.NodeName, leader.Name),
		Remedy:  "run two replicas, on different nodes",
	}}
}
