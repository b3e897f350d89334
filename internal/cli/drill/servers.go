package drill

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/utils/ptr"
)

const (
	// requestTimeout is short, because a machine that is cut never answers, and never refuses either.
	requestTimeout = 5 * time.Second
	// serviceName is in the certificate of each API server, since pods call it by that name.
	serviceName = "kubernetes.default.svc"
)

// servers are the cluster's API servers. The one of the user's kubeconfig may be on the machine that she cuts.
type servers struct {
	// clients begin with that of the kubeconfig.
	clients []kubernetes.Interface
	current int
	// ownHosts has the host of the kubeconfig, and the addresses of the computer that runs the command.
	ownHosts sets.Set[string]
}

// findServers does without the others if the user may not read their addresses.
func findServers(ctx context.Context, client kubernetes.Interface, config *rest.Config) *servers {
	s := &servers{clients: []kubernetes.Interface{client}, ownHosts: listOwnHosts(config)}

	// From the user's network, such an address may be a stranger's. Only a certificate keeps her credentials from it.
	slice, err := client.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{})
	if err != nil || len(slice.Ports) == 0 || config.Insecure {
		return s
	}

	port := strconv.Itoa(int(ptr.Deref(slice.Ports[0].Port, 0)))
	for _, endpoint := range slice.Endpoints {
		other := rest.CopyConfig(config)
		other.Host = "https://" + net.JoinHostPort(endpoint.Addresses[0], port)
		other.ServerName = serviceName
		if client, err := kubernetes.NewForConfig(other); err == nil {
			s.clients = append(s.clients, client)
		}
	}
	return s
}

// listOwnHosts leaves out what it cannot find, since the list only helps to choose a node.
func listOwnHosts(config *rest.Config) sets.Set[string] {
	hosts := sets.New[string]()
	if server, _, err := rest.DefaultServerUrlFor(config); err == nil {
		hosts.Insert(strings.ToLower(server.Hostname()))
	}

	addresses, _ := net.InterfaceAddrs()
	for _, address := range addresses {
		ip, _, _ := strings.Cut(address.String(), "/")
		hosts.Insert(ip)
	}
	return hosts
}

func (s *servers) client() kubernetes.Interface { return s.clients[s.current] }

// try makes a request. If the server does not answer it, the next request goes to the next server.
func (s *servers) try(ctx context.Context, request func(context.Context, kubernetes.Interface) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	err := request(ctx, s.client())
	if err != nil && !apierrors.IsNotFound(err) && !errors.Is(err, context.Canceled) {
		s.current = (s.current + 1) % len(s.clients)
	}
	return err
}
