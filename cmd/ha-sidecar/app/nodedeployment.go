package app

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/nodedeployment"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// envNodeName is the environment variable that names our node.
const envNodeName = "NODE_NAME"

// NodeDeploymentOptions configure a provisioner for one node. Names and defaults
// are external-provisioner's.
type NodeDeploymentOptions struct {
	Enabled          bool
	ImmediateBinding bool
	BaseDelay        time.Duration
	MaxDelay         time.Duration
}

func (o *Options) addNodeDeploymentFlags(fs *pflag.FlagSet) {
	n := &o.NodeDeployment
	fs.BoolVar(&n.Enabled, "node-deployment", n.Enabled, "act only for the node $NODE_NAME, without leader election")
	fs.BoolVar(&n.ImmediateBinding, "node-deployment-immediate-binding", n.ImmediateBinding, "also compete for claims with immediate binding")
	fs.DurationVar(&n.BaseDelay, "node-deployment-base-delay", n.BaseDelay, "longest delay before the first attempt at such a claim; doubles")
	fs.DurationVar(&n.MaxDelay, "node-deployment-max-delay", n.MaxDelay, "longest delay between attempts at such a claim")
}

// onlyPerNode narrows the enabled controllers for --node-deployment, where "*" means the provisioner.
func onlyPerNode(selection, enabled []string) (perNode []string, err error) {
	const only = "runs only the provisioner and the snapshotter"
	for _, row := range descriptors(enabled) {
		if row.perNode {
			perNode = append(perNode, row.name)
		} else if slices.Contains(selection, row.name) {
			return nil, fmt.Errorf("--controllers: --node-deployment %s: run %s once for the cluster, and remove it here", only, row.name)
		}
	}

	if perNode == nil {
		return nil, fmt.Errorf("--controllers=%s runs nothing with --node-deployment, which %s", strings.Join(selection, ","), only)
	}
	return perNode, nil
}

func (o *Options) validateNodeDeployment(errs *flagErrors) {
	n := o.NodeDeployment
	errs.addIf(n.BaseDelay <= 0 || n.MaxDelay < n.BaseDelay,
		"--node-deployment-base-delay=%v: must be positive, and at most --node-deployment-max-delay=%v", n.BaseDelay, n.MaxDelay)
	errs.addIf(n.Enabled && o.Leader.Enabled && o.given("leader-election"),
		"--leader-election with --node-deployment: every node's process acts, so there is no leader; set only one of them")
	errs.addIf(n.Enabled && o.Failover.Mode == string(plan.ModeEnforce),
		"--failover-mode=enforce with --node-deployment: failover does not run on each node; to move pods, run one ha-sidecar for the cluster")
}

// ownNode returns this process's node, or "" without --node-deployment.
func (o *Options) ownNode() (string, error) {
	if !o.NodeDeployment.Enabled {
		return "", nil
	}

	name := os.Getenv(envNodeName)
	if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 {
		return "", &UsageError{fmt.Errorf("--node-deployment needs the environment variable %s, which is %q: set it from spec.nodeName", envNodeName, name)}
	}
	return name, nil
}

// node is the name and topology of the node of --node-deployment.
type node struct {
	name string
	// here is nil without the provisioner.
	here *topology.Here
}

// findNode gets the node's topology from the driver; it returns nil without --node-deployment. Topology
// is required: without it, each process would delete the volumes of all nodes.
func (p *process) findNode(ctx context.Context) (*node, error) {
	if p.node == "" {
		return nil, nil
	}
	if slices.Equal(p.enabled, []string{controllerSnapshotter}) {
		return &node{name: p.node}, nil
	}

	if !hasTopology(p.driver.Capabilities(), p.opts) {
		return nil, fmt.Errorf("--node-deployment needs a driver with VOLUME_ACCESSIBILITY_CONSTRAINTS, and the feature gate Topology: otherwise the volumes of %s cannot be matched to nodes; run one ha-sidecar for the cluster", p.driver.Name())
	}

	info, err := p.nodeInfo(ctx)
	if err != nil {
		return nil, err
	}

	here, err := topology.NewHere(info.Segments)
	if err != nil {
		return nil, fmt.Errorf("--node-deployment: NodeGetInfo of driver %s on node %s: %w", p.driver.Name(), p.node, err)
	}
	return &node{name: p.node, here: here}, nil
}

// nodeInfo retries NodeGetInfo until it succeeds, fails permanently, or --csi-connect-timeout expires.
func (p *process) nodeInfo(ctx context.Context) (csiclient.NodeInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, p.opts.CSIConnectTimeout)
	defer cancel()

	var problem error
	for {
		info, err := p.driver.NodeInfo(ctx)
		if err == nil {
			return info, nil
		}

		// Prefer the previous error to a timeout. The call may time out just before ctx does.
		timedOut := ctx.Err() != nil || status.Code(err) == codes.DeadlineExceeded
		if problem == nil || !timedOut {
			problem = err
		}
		if volume.OutcomeOf(err) != volume.OutcomeRetry || ctx.Err() != nil {
			return info, fmt.Errorf("getting the topology of node %s from the driver: %w; with --node-deployment its socket must have the Node service too", p.node, problem)
		}

		select {
		case <-ctx.Done():
		case <-time.After(p.opts.RetryIntervalStart):
		}
	}
}

// nodeJournalName is journalName for one node. The sanitized driver name has no dot, so the result is
// unique for each driver and node.
func nodeJournalName(driver, node string) string {
	const maxLength = validation.DNS1123SubdomainMaxLength - len("-00000")
	name := journalName(driver) + "." + node
	if len(name) <= maxLength {
		return name
	}

	sum := sha256.Sum256([]byte(node))
	return journalName(driver) + "." + hex.EncodeToString(sum[:16])
}

// newSharer shares the claims with the other nodes.
func newSharer(d deps, p *provisioning) (*nodedeployment.Sharer, error) {
	n := d.opts.NodeDeployment
	at := d.node.here.Segment().Topology()
	return nodedeployment.New(nodedeployment.Config{
		Node: d.node.name, Place: d.node.here, Immediate: n.ImmediateBinding, BaseDelay: n.BaseDelay, MaxDelay: n.MaxDelay,
		HasRoom: func(ctx context.Context, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass) (bool, error) {
			if !d.driver.Capabilities().Has(csi.ControllerServiceCapability_RPC_GET_CAPACITY) {
				return true, nil
			}
			return p.csi.HasCapacity(ctx, d.driver, claim, class, at)
		},
		Client: d.clients.Work, Classes: d.shared.Storage().V1().StorageClasses().Lister(), Timeout: d.opts.provisionerCalls().Timeout,
	})
}
