package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilrand "k8s.io/apimachinery/pkg/util/rand"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// defaultClassAnnotation marks the class of a claim that names none.
const defaultClassAnnotation = "storageclass.kubernetes.io/is-default-class"

// forecastTimeout is how long the leader may take to forecast a move of the new pod, whose mount its node has to report.
const forecastTimeout = time.Minute

// askStatus is the next step of each refusal that the status explains.
var askStatus = status.Next{Why: "See what is left to do.", Command: statuscmd.AskAgain}

// prepare returns the node to cut, or refuses the drill. It changes nothing.
func (d *drill) prepare(ctx context.Context) (*v1.Node, error) {
	s, err := d.connection.Status(ctx)
	if err != nil {
		return nil, err
	}
	class, err := d.chooseClass(ctx, s)
	if err != nil {
		return nil, err
	}
	d.class = class.Name

	driver := classfence.DriverOf(class)
	if d.installed, err = d.connection.Find(ctx, statuscmd.SidecarLease(driver)); err != nil {
		return nil, err
	}
	d.namespace = cmp.Or(d.connection.Namespace(), d.installed.Namespace)
	d.name = workloadName + "-" + utilrand.String(5)

	err = cmp.Or(d.checkEnforces(s), d.UseImageOf(d.installed), d.checkNoLeftovers(ctx),
		scratch.CheckOwnDirectory(class), scratch.CheckNoFreeVolume(ctx, d.servers.client(), d.class, d.Size.Quantity))
	if err != nil {
		return nil, err
	}
	return d.chooseNode(ctx, driver)
}

// chooseClass takes the one that is named, or else one with a storage fence, or else the default, or else the only one.
func (d *drill) chooseClass(ctx context.Context, s status.Status) (*storagev1.StorageClass, error) {
	list, err := d.servers.client().StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing the StorageClasses: %w", err)
	}

	var names, defaults []string
	for _, class := range list.Items {
		names = append(names, class.Name)
		if class.Annotations[defaultClassAnnotation] == "true" {
			defaults = append(defaults, class.Name)
		}
	}
	if len(names) == 0 {
		return nil, errors.New("the cluster has no StorageClass, and the drill needs one for its scratch volume")
	}

	var wanted []string
	switch {
	case d.class != "":
		wanted = []string{d.class}
	case len(names) == 1:
		wanted = names
	default:
		wanted = append(statuscmd.ListFencedClasses(s), defaults...)
	}

	for _, name := range wanted {
		if i := slices.Index(names, name); i >= 0 {
			return &list.Items[i], nil
		}
	}
	return nil, fmt.Errorf("name one of the cluster's StorageClasses: %s", text.Names(names))
}

func (d *drill) checkEnforces(s status.Status) error {
	for _, in := range s.Instances {
		isOurs := in.Namespace == d.installed.Namespace && in.Lease == d.installed.Lease
		if isOurs && in.Acting && in.Mode != "enforce" {
			return statuscmd.WithNext(fmt.Errorf("ha-sidecar moves no pod in the mode %s, so there is nothing to prove yet", in.Mode), askStatus)
		}
	}
	return nil
}

// chooseNode returns the node that is named, or else the one whose loss disturbs least.
func (d *drill) chooseNode(ctx context.Context, driver string) (*v1.Node, error) {
	var drivers []string
	if !strings.Contains(driver, "/") { // no CSI driver has a slash in its name, and so no node needs a plugin
		drivers = []string{driver}
	}
	nodes, err := scratch.ListNodes(ctx, d.servers.client(), drivers)
	if err != nil {
		return nil, err
	}
	if len(nodes) < 2 {
		return nil, fmt.Errorf("the drill needs two Ready nodes that are not cordoned and can mount the volumes of StorageClass %s", d.class)
	}

	shareServers, err := d.listShareServers(ctx)
	if err != nil {
		return nil, err
	}
	nodes = slices.DeleteFunc(nodes, func(node *v1.Node) bool { return hasAddress(node, shareServers) })
	if len(nodes) == 0 {
		return nil, errors.New("each node that could be cut is the server of a share")
	}

	if d.node != "" {
		i := slices.IndexFunc(nodes, func(node *v1.Node) bool { return node.Name == d.node })
		if i < 0 {
			return nil, fmt.Errorf("--node=%s: name a Ready node that is neither cordoned nor held, serves no share, and can mount the volumes of StorageClass %s", d.node, d.class)
		}
		return nodes[i], nil
	}

	if err := scratch.SortByDisturbance(ctx, d.servers.client(), nodes, true); err != nil {
		return nil, err
	}
	return slices.MinFunc(nodes, func(a, b *v1.Node) int { return d.rankRole(a) - d.rankRole(b) }), nil
}

// listShareServers returns the hosts that the PersistentVolumes name as their NFS servers, in lower case.
func (d *drill) listShareServers(ctx context.Context) (sets.Set[string], error) {
	list, err := d.servers.client().CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing PersistentVolumes: %w", err)
	}

	hosts := sets.New[string]()
	for _, pv := range list.Items {
		if source := kube.CSISource(&pv); source != nil {
			hosts.Insert(cmp.Or(move.StorageOf(&pv).Server, strings.ToLower(source.VolumeAttributes["server"])))
		}
	}
	return hosts, nil
}

// checkServesNoShare fails for a node whose loss would take the volumes of other nodes with it. The scheduler may have
// chosen the writer's node, and only the scratch volume may name its server.
func (d *drill) checkServesNoShare(ctx context.Context, name string) error {
	node, nodeErr := d.servers.client().CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	hosts, err := d.listShareServers(ctx)
	if err := cmp.Or(nodeErr, err); err != nil {
		return fmt.Errorf("checking node %s: %w", name, err)
	}

	if hasAddress(node, hosts) {
		return fmt.Errorf("the writer's node %s is the server of a share, so choose another with --node", name)
	}
	return nil
}

func hasAddress(node *v1.Node, hosts sets.Set[string]) bool {
	return slices.ContainsFunc(node.Status.Addresses, func(a v1.NodeAddress) bool { return hosts.Has(strings.ToLower(a.Address)) })
}

// rankRole is higher for a node whose loss takes more than its pods with it. A tainted node is set aside for other work.
func (d *drill) rankRole(node *v1.Node) (rank int) {
	isSetAside := slices.ContainsFunc(node.Spec.Taints, func(taint v1.Taint) bool { return taint.Effect != v1.TaintEffectPreferNoSchedule })
	for _, applies := range []bool{isSetAside, scratch.IsControlPlane(node), hasAddress(node, d.servers.ownHosts)} {
		if applies {
			rank++
		}
	}
	return rank
}

// awaitForecast returns the stateful pods of the writer's node, the writer first. It fails unless the writer would be
// moved, so that the user cuts no machine in vain, and never the second of three.
func (d *drill) awaitForecast(ctx context.Context) (pods []status.Pod, _ error) {
	patient := d.Progress
	patient.Timeout = min(d.Timeout, forecastTimeout)
	err := patient.Await(ctx, "ha-sidecar to say that it would move the pod", func() error {
		s, err := d.connection.Status(ctx)
		if err != nil {
			return err
		}

		pods = slices.DeleteFunc(s.Pods, func(p status.Pod) bool { return p.Node != d.seen.from })
		i := slices.IndexFunc(pods, func(p status.Pod) bool { return p.Namespace == d.namespace && p.Name == d.podName() })
		if i < 0 {
			return errors.New("its leader does not list the pod")
		}
		pods[0], pods[i] = pods[i], pods[0]

		if o := pods[0].DeadNode; !moves(o) {
			return fmt.Errorf("the pod would stay on a dead node: %s", move.Join("; ", o.Message, o.Remedy))
		}
		return nil
	})
	if err != nil {
		return nil, statuscmd.WithNext(fmt.Errorf("cut no machine: %w", err), askStatus)
	}
	return pods, nil
}

// moves also holds with a fence that has not passed its test, if the user has allowed that.
func moves(o status.Outcome) bool {
	o.Unproven = false
	return o.Protected()
}
