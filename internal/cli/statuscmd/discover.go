package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/utils/clock"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// clockSkew is by how much this machine's clock may be ahead of a leader's.
const clockSkew = time.Minute

// cluster is the user's connection to the API server.
type cluster struct {
	kubernetes.Interface
	config *rest.Config
	clock  clock.PassiveClock
}

func newCluster(ctx context.Context, kubeconfig clientcmd.ClientConfig, clk clock.PassiveClock) (c *cluster, err error) {
	c = &cluster{clock: clk}
	if c.config, err = kubeconfig.ClientConfig(); clientcmd.IsEmptyConfig(err) {
		return nil, errors.New("there is no kubeconfig with a current context: set KUBECONFIG, --kubeconfig or --context")
	} else if err != nil {
		return nil, fmt.Errorf("reading the kubeconfig: %w", err)
	}
	c.config.QPS, c.config.Timeout = -1, 0 // the context has the timeout
	if c.Interface, err = kubernetes.NewForConfig(c.config); err != nil {
		return nil, fmt.Errorf("creating a client from the kubeconfig: %w", err)
	}
	return c, logIn(ctx, c.config)
}

// logIn runs the kubeconfig's credential plugin, which may wait for a person. client-go keeps the result.
func logIn(ctx context.Context, config *rest.Config) error {
	transport, err := rest.HTTPWrappersForConfig(config, noTransport{})
	if err == nil {
		req := &http.Request{URL: &url.URL{}, Header: http.Header{}}
		_, err = transport.RoundTrip(req.WithContext(ctx)) //nolint:bodyclose // there is no response
	}
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return fmt.Errorf("logging in: %w", err)
}

// noTransport sends nothing.
type noTransport struct{}

func (noTransport) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.ErrUnsupported
}

// findLeases returns those of the installations in a namespace, or in all. ignored are those that any user may have made.
func (c *cluster) findLeases(ctx context.Context, namespace string) (leases, ignored []coordinationv1.Lease, _ error) {
	list, err := c.CoordinationV1().Leases(namespace).List(ctx, metav1.ListOptions{FieldSelector: "metadata.namespace!=" + v1.NamespaceNodeLease})
	if apierrors.IsForbidden(err) && namespace == "" {
		return nil, nil, fmt.Errorf("searching for ha-sidecar's Leases: %w; name its namespace with --ha-sidecar-namespace", err)
	} else if err != nil {
		return nil, nil, fmt.Errorf("searching for ha-sidecar's Leases at %s: %w", c.config.Host, cmp.Or(context.Cause(ctx), err))
	}

	leases = slices.DeleteFunc(list.Items, func(l coordinationv1.Lease) bool { return !coverage.IsCandidate(l.Name) })
	if len(leases) == 0 {
		return nil, nil, notInstalledError(fmt.Sprintf("no ha-sidecar has started in %s: there is no Lease %s*. If it is installed, check its pods and their logs",
			cmp.Or(namespace, "this cluster"), coverage.LeasePrefix))
	}

	if namespace != "" {
		return leases, nil, nil
	}
	return c.splitByTrust(ctx, leases)
}

// collect asks the leaders of a namespace, or of all. One that does not answer gets a report with that problem.
func (c *cluster) collect(ctx context.Context, namespace string, query url.Values) ([]status.Report, error) {
	leases, ignored, err := c.findLeases(ctx, namespace)
	if err != nil {
		return nil, err
	}
	if len(leases) == 0 {
		return reportUninstalled(ignored), nil
	}
	reports, errs := make([]status.Report, len(leases)), make([]error, len(leases))
	var wg sync.WaitGroup
	for i := range leases {
		wg.Go(func() { reports[i], errs[i] = c.followLeader(ctx, &leases[i], query) })
	}
	wg.Wait()
	leaveToCluster(reports, leases)
	// Only the installation that has moved pods off a deleted node still knows it.
	if !slices.ContainsFunc(reports, func(r status.Report) bool { return !r.Instance.SurveyedAt.IsZero() }) {
		err = cmp.Or(errs...)
	}
	reports = slices.DeleteFunc(reports, func(r status.Report) bool { return r.Instance.Lease == "" })
	warnOfIgnored(reports, ignored)
	if query == nil {
		c.addLeftovers(ctx, reports)
	}
	return reports, err
}

// askLeader returns the report of a Lease's holder. It fails only if the holder does not know the query's object.
func (c *cluster) askLeader(ctx context.Context, lease *coordinationv1.Lease, query url.Values) (status.Report, error) {
	holder, _, _ := strings.Cut(ptr.Deref(lease.Spec.HolderIdentity, ""), "_")
	pods, err := c.findHolders(ctx, lease.Namespace, holder)
	errs := []error{err}
	for _, pod := range pods {
		for _, port := range endpointPorts(pod) {
			report, err := c.requestFrom(ctx, pod, port, query)
			switch in := &report.Instance; {
			case errors.As(err, new(queryError)):
				return status.Report{}, err
			case err != nil:
				errs = append(errs, err)
			case in.Lease == lease.Name && in.Namespace == lease.Namespace:
				in.Leader, in.Problems = pod.Name, append(in.Problems, c.checkReplicas(ctx, pod)...)
				nameValuesOfParent(&report, valuesKeyOf(pod))
				if query == nil {
					in.Release = c.readRelease(ctx, pod, in.Nodes)
				}
				return report, nil
			}
		}
	}
	in := instanceOf(lease)
	// The Lease's age only explains a failure, so that a wrong clock here cannot hide a leader.
	renewed := ptr.Deref(lease.Spec.RenewTime, metav1.MicroTime(lease.CreationTimestamp)).Time
	if age := c.clock.Since(renewed); holder == "" || age > time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0))*time.Second+clockSkew {
		in.Problems = []status.Problem{{
			Code: status.NoLeader, Message: fmt.Sprintf("no pod holds Lease %s/%s, which was last renewed %s ago", lease.Namespace, lease.Name, duration.HumanDuration(max(age, 0))),
			Remedy: fmt.Sprintf("the leader may be changing, so ask again in a few seconds; then check ha-sidecar's pods and their logs, and that no upgrade of a driver has left out inject; if it was uninstalled, run kubectl delete lease -n %s %s", lease.Namespace, lease.Name),
		}}
	} else {
		in.Leader, in.Problems = holder, []status.Problem{explainSilence(holder, lease.Namespace, pods, errs)}
	}
	return status.Report{Instance: in}, nil
}

func instanceOf(lease *coordinationv1.Lease) status.Instance {
	return status.Instance{Name: strings.TrimPrefix(lease.Name, coverage.LeasePrefix), Namespace: lease.Namespace, Lease: lease.Name}
}

// explainSilence says why none of the pods that may be the holder of a Lease in use has answered.
func explainSilence(holder, namespace string, pods []*v1.Pod, errs []error) status.Problem {
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil && !errors.Is(err, errNoPage) }); i >= 0 {
		remedy := "if the leader has just started, or its node has just failed, ask again in half a minute; if its node stays NotReady, delete its pod and wait two minutes; otherwise check its pod and its log"
		if apierrors.IsForbidden(errs[i]) || errors.As(errs[i], new(forbiddenError)) {
			remedy = "you need to list pods, and to get and create pods/portforward, in namespace " + namespace + "; " + askForRoles
		}
		return status.Problem{Code: status.Unreachable, Message: errs[i].Error(), Remedy: remedy}
	}
	switch {
	case len(pods) == 0:
		return status.Problem{
			Code: status.Unreachable, Message: "the Lease's holder " + holder + " is no running pod",
			Remedy: "if ha-sidecar has just stopped or was uninstalled, ask again in two minutes; in your own manifests, set its variable POD_NAME to metadata.name",
		}
	case cmp.Or(errs...) != nil:
		return status.Problem{
			Code: status.Unreachable, Message: "the leader " + holder + " does not serve " + status.Path,
			Remedy: "check that its container has --http-endpoint, with a port that no other container uses",
		}
	}
	return status.Problem{
		Code: status.NoEndpoint, Message: "the leader " + holder + " has no --http-endpoint",
		Remedy: "add --http-endpoint=:8080, or another free port, to ha-sidecar's arguments",
	}
}
