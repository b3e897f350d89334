package app

import (
	"context"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/capacity"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/csiprovisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/journal"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// scope holds the differences between a provisioner for the whole cluster and one for a node.
type scope struct {
	// journal is the name prefix of the journal's ConfigMaps.
	journal string
	// requirements computes the topology requirements of CreateVolume.
	requirements csiprovisioner.Topology
	// segments are the topology segments for which capacity is published.
	segments capacity.Segments
	// managedBy is the label value that marks this process's CSIStorageCapacity objects.
	managedBy string

	// The rest is nil for the whole cluster. share competes with other nodes for a claim.
	share func(ctx context.Context, claim *v1.PersistentVolumeClaim) (mine bool, requeueAfter time.Duration, err error)
	// mine and owns report whether a volume or claim belongs to this node.
	mine func(pv *v1.PersistentVolume) bool
	owns func(claim *v1.PersistentVolumeClaim) bool
	// elsewhere names the journal of another process that needs a data source.
	elsewhere func(ctx context.Context, ref source.Ref) (where string, err error)
}

// newScope selects the scope by --node-deployment. p may still be incomplete.
func newScope(d deps, p *provisioning) (*scope, error) {
	if d.node == nil {
		return newClusterScope(d)
	}

	sharer, err := newSharer(d, p)
	if err != nil {
		return nil, err
	}
	here := d.node.here
	return &scope{
		journal: nodeJournalName(d.driver.Name(), d.node.name), requirements: here,
		segments: topology.Fixed{here.Segment()}, managedBy: capacity.ManagedBy(d.node.name),
		share: sharer.Share, owns: sharer.Owns, elsewhere: otherJournals(d), mine: func(pv *v1.PersistentVolume) bool { return here.Has(pv.Spec.NodeAffinity) },
	}, nil
}

// otherJournals searches for a data source in the journals of all other nodes, and in that of an
// earlier cluster-wide provisioner.
func otherJournals(d deps) func(context.Context, source.Ref) (string, error) {
	reader := journal.Reader{
		Client: d.clients.Work, Namespace: d.namespace, Timeout: d.opts.provisionerCalls().Timeout,
		Name: journalName(d.driver.Name()), Except: nodeJournalName(d.driver.Name(), d.node.name),
	}

	return func(ctx context.Context, ref source.Ref) (where string, err error) {
		err = reader.Each(ctx, func(configMap, record string) bool {
			if csiprovisioner.RecordNeeds(record, ref) {
				where = "ConfigMap " + d.namespace + "/" + configMap
			}
			return where == ""
		})
		return where, err
	}
}

// anywhere is the topology of a driver that has none.
type anywhere struct{}

// Requirements are none.
func (anywhere) Requirements(string, []v1.TopologySelectorTerm, string) (*csi.TopologyRequirement, error) {
	return nil, nil
}

// newClusterScope watches the nodes only if the driver has topology.
func newClusterScope(d deps) (*scope, error) {
	if !d.builtFor.topology {
		return &scope{
			journal: journalName(d.driver.Name()), requirements: anywhere{},
			segments: topology.Fixed{topology.SegmentOf(nil)}, managedBy: capacity.ManagedByCentral,
		}, nil
	}

	o := &d.opts.Provisioner
	cluster, err := topology.New(topology.Config{
		DriverName: d.driver.Name(), Strict: o.StrictTopology, Immediate: o.ImmediateTopology,
		Nodes: d.shared.Core().V1().Nodes().Lister(), CSINodes: d.shared.Storage().V1().CSINodes().Lister(),
	})
	if err != nil {
		return nil, err
	}
	segments, err := topology.NewSource(cluster, d.shared.Core().V1().Nodes().Informer(), d.shared.Storage().V1().CSINodes().Informer())
	if err != nil {
		return nil, err
	}
	return &scope{
		journal: journalName(d.driver.Name()), requirements: cluster, segments: segments, managedBy: capacity.ManagedByCentral,
	}, nil
}
