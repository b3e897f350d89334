package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/utils/clock"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/leftovers"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Connection gives another command the connection flags of status, and its way to find ha-sidecar.
type Connection struct {
	options options
	cluster *cluster
}

// NewConnection adds the flags to cmd.
func NewConnection(cmd *cobra.Command) *Connection {
	c := &Connection{}
	c.options.addConnectionFlags(cmd)
	cmd.Flags().StringVar(&c.options.installedIn, "ha-sidecar-namespace", "", "namespace of ha-sidecar's Lease; empty: search all")
	return c
}

// WithCode returns an error for Exit. err is nil if the output says it all.
func WithCode(code int, err error) error { return &ExitError{code, err} }

// Plain makes text from the cluster safe to print on a terminal.
func Plain(text string) string { return plain(text) }

// Open logs in, and returns the user's client and its configuration.
func (c *Connection) Open(ctx context.Context) (_ kubernetes.Interface, _ *rest.Config, err error) {
	if c.cluster, err = newCluster(ctx, c.options.kubeconfig, clock.RealClock{}); err != nil {
		return nil, nil, err
	}
	return c.options.newClient()
}

func (o *options) newClient() (kubernetes.Interface, *rest.Config, error) {
	config, err := o.kubeconfig.ClientConfig()
	if err != nil {
		return nil, nil, fmt.Errorf("reading the kubeconfig: %w", err)
	}
	config.QPS, config.Timeout = -1, cmp.Or(config.Timeout, defaultTimeout)

	// The API server takes the field manager of each write from the user agent.
	config.UserAgent = leftovers.FieldManager + "/" + version.Get().Version + " (kubectl plugin)"
	client, err := kubernetes.NewForConfig(config)
	return client, config, err
}

// Namespace is that of -n, or "".
func (c *Connection) Namespace() string { return c.options.overrides.Context.Namespace }

// Status returns the status of all namespaces, without its next step. It needs Open.
func (c *Connection) Status(ctx context.Context) (status.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
	defer cancel()

	reports, err := c.cluster.collect(ctx, c.options.installedIn, nil)
	return join(reports, subject{}), err
}

// Installation is an ha-sidecar in the cluster.
type Installation struct {
	Namespace string
	// Lease is empty if the user has named a namespace in which none has started.
	Lease string
	// Pod and Container are the leader's, or empty.
	Pod       v1.Pod
	Container v1.Container
}

// SidecarLease returns the name of the Lease that a sidecar of the driver would hold.
func SidecarLease(driver string) string {
	return leader.SanitizeName(coverage.LeasePrefix + strings.ToLower(driver))
}

// Find returns the installation that would fence a driver's volumes: its sidecar, unless that leaves the pods to
// ha-sidecar cluster. sidecarLease is empty for no driver. It needs Open.
func (c *Connection) Find(ctx context.Context, sidecarLease string) (Installation, error) {
	ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
	defer cancel()
	clusters, err := c.listLeases(ctx, coverage.ClusterLease)
	if err != nil {
		return Installation{}, err
	}
	sidecars, err := c.listLeases(ctx, sidecarLease)
	if err != nil {
		return Installation{}, err
	}
	switch leases := chooseLeases(clusters, sidecars); {
	case len(leases) == 1:
		return c.installationOf(ctx, &leases[0])
	case len(leases) > 1:
		return Installation{}, fmt.Errorf("several namespaces have a Lease %s; choose one with --ha-sidecar-namespace", leases[0].Name)
	case c.options.installedIn == "":
		return Installation{}, errors.New("no ha-sidecar was found; name its namespace, or the one that it will have, with --ha-sidecar-namespace")
	}
	return Installation{Namespace: c.options.installedIn}, nil
}

func chooseLeases(clusters, sidecars []coordinationv1.Lease) []coordinationv1.Lease {
	moving := slices.DeleteFunc(slices.Clone(sidecars), func(lease coordinationv1.Lease) bool { return !coverage.KeepsPods(&lease) })
	switch {
	case len(moving) > 0:
		return moving
	case len(clusters) > 0:
		return clusters
	default:
		return sidecars
	}
}

func (c *Connection) listLeases(ctx context.Context, name string) ([]coordinationv1.Lease, error) {
	if name == "" {
		return nil, nil
	}
	namespace := c.options.installedIn
	list, err := c.cluster.CoordinationV1().Leases(namespace).List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + name})
	if err == nil && namespace == "" {
		list.Items, _, err = c.cluster.splitByTrust(ctx, list.Items)
	}
	if err != nil {
		return nil, fmt.Errorf("searching for ha-sidecar's Lease: %w", err)
	}
	return list.Items, nil
}

func (c *Connection) installationOf(ctx context.Context, lease *coordinationv1.Lease) (Installation, error) {
	in := Installation{Namespace: lease.Namespace, Lease: lease.Name}
	holder, _, _ := strings.Cut(ptr.Deref(lease.Spec.HolderIdentity, ""), "_")
	pods, err := c.cluster.findHolders(ctx, in.Namespace, holder)
	for _, pod := range pods {
		// Its image will be run, and anyone may give a pod in another namespace the holder's name.
		if ours := narrow(containersOf(pod), isOurs); len(ours) == 1 && pod.Namespace == in.Namespace {
			in.Pod, in.Container = *pod, ours[0]
		}
	}
	return in, err
}
