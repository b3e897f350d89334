package networkfence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/retry"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/fenceaddress"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// conflictBackoff has room for the nodes of a rack, which fail together and write one ConfigMap.
var conflictBackoff = wait.Backoff{Steps: 8, Duration: 10 * time.Millisecond, Factor: 2, Jitter: 1}

// Driver is the CSI driver. A nil error means that the storage has acknowledged the call.
type Driver interface {
	FenceNetwork(ctx context.Context, cidrs []string, parameters, secrets map[string]string) error
	UnfenceNetwork(ctx context.Context, cidrs []string, parameters, secrets map[string]string) error
}

// Config configures a Fencer. NodeFailed, LostStorage, Namespace, Dynamic, Addresses and Cluster are optional.
type Config struct {
	DriverName string
	Driver     Driver
	Client     kubernetes.Interface
	Informers  informers.SharedInformerFactory
	Recorder   record.EventRecorder
	IsLeader   func() bool
	// NodeFailed reports nodes that have failed though they are still Ready.
	NodeFailed func(ctx context.Context, node string) (bool, error)
	// LostStorage reports nodes that may be fenced although they respond, because none of their volumes works.
	LostStorage func(node string) bool
	// HoldOff is how long a call of an earlier leader, or of another driver, may still take effect.
	HoldOff time.Duration
	// Namespace has the ConfigMap in which fences outlive their Nodes.
	Namespace string
	// Dynamic reads the addresses that kubernetes-csi-addons publishes.
	Dynamic dynamic.Interface
	// Addresses are those that the operator has stated.
	Addresses Addresses
	// Cluster takes the place of Driver. DriverName is then volume.ClusterName.
	Cluster *Cluster
}

// Fencer sets and lifts the network fences of nodes. Only the leader may use it to do so.
type Fencer struct {
	cfg         Config
	nodes       corelisters.NodeLister
	csiNodes    storagelisters.CSINodeLister
	attachments storagelisters.VolumeAttachmentLister
	synced      []cache.DoneChecker
	store       store
	published   *published
	// calls lets the volumes of one storage cluster share a call that is in flight.
	calls singleflight.Group
	// holdOffOver is closed when the calls of an earlier leader have ended.
	holdOffOver chan struct{}
	// changed triggers a reconcile.
	changed chan struct{}
	// deletedOff has the UIDs of Nodes that were deleted while out of service, until the ConfigMap says so.
	deletedOff   sync.Map
	liftFailures events.Dedup[types.UID, bool]
	// waits says why the fences of deleted Nodes are not lifted, as of the last reconcile.
	waits atomic.Pointer[map[types.UID]status.Wait]
	// acknowledged has the UID of each fenced attachment, by its name.
	acknowledged sync.Map
	// cutOff has the nodes whose fence this process has begun and not lifted. The value is true once it is acknowledged.
	cutOff sync.Map
	// byAddress finds CSINodes by the addresses that their monitors report.
	byAddress kube.Index[storagev1.CSINode]
	// storeIsEmpty is true if the ConfigMap had no fence at the last reconcile.
	storeIsEmpty bool
	// refreshedFor has the drivers whose published addresses were last read.
	refreshedFor []string
	// volumes is set only with Config.Cluster.
	volumes corelisters.PersistentVolumeLister
}

// New returns a Fencer, and requests its informers.
func New(cfg Config) (*Fencer, error) {
	nodes := cfg.Informers.Core().V1().Nodes()
	vas := cfg.Informers.Storage().V1().VolumeAttachments()
	csiNodes := cfg.Informers.Storage().V1().CSINodes()

	f := &Fencer{
		cfg:         cfg,
		nodes:       nodes.Lister(),
		csiNodes:    csiNodes.Lister(),
		attachments: vas.Lister(),
		synced:      []cache.DoneChecker{nodes.Informer().HasSyncedChecker(), vas.Informer().HasSyncedChecker(), csiNodes.Informer().HasSyncedChecker()},
		store:       newStore(cfg),
		published:   &published{drivers: cfg.drivers, client: cfg.Dynamic},
		holdOffOver: make(chan struct{}),
		changed:     make(chan struct{}, 1),
	}
	f.waits.Store(&map[types.UID]status.Wait{})
	if cfg.Cluster != nil {
		f.volumes = cfg.Informers.Core().V1().PersistentVolumes().Lister()
	}

	var err error
	f.byAddress, err = kube.NewIndex(csiNodes.Informer(), "networkfence/address/"+cfg.DriverName, fenceaddress.Reported)
	if err != nil {
		return nil, err
	}

	if _, err := nodes.Informer().AddEventHandler(kube.OnChange(f.nodeChanged)); err != nil {
		return nil, fmt.Errorf("watching nodes: %w", err)
	}

	return f, nil
}

func (f *Fencer) awaitCaches(ctx context.Context) error {
	if !cache.WaitFor(ctx, "", f.synced...) {
		return fmt.Errorf("waiting for the caches: %w", context.Cause(ctx))
	}
	return nil
}

// awaitHoldOff waits until no call of an earlier leader can undo one of ours. Such a call can only
// exist for a node that has a record.
func (f *Fencer) awaitHoldOff(ctx context.Context) error {
	select {
	case <-f.holdOffOver:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("waiting until calls of an earlier leader have ended: %w", context.Cause(ctx))
	}
}

// Fence cuts the node of va off from the storage cluster of its volume. It refuses a Ready node, unless the fence
// is already recorded or the node has lost that storage. It also refuses an address that a live node has too.
func (f *Fencer) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	if err := f.awaitCaches(ctx); err != nil {
		return err
	}

	source, err := f.source(ctx, va)
	if err != nil {
		return err
	}

	return retry.RetryOnConflict(conflictBackoff, func() error {
		node, err := f.getNode(ctx, va.Spec.NodeName)
		if apierrors.IsNotFound(err) {
			return f.resume(ctx, va, source)
		}
		if err != nil {
			return err
		}

		fence, err := f.fenceOf(node, source)
		if err != nil {
			return err
		}

		_, err, _ = f.calls.Do(callKey(node.Name, fence), func() (any, error) {
			return nil, f.fence(ctx, node, fence)
		})
		if err != nil {
			return err
		}

		f.acknowledged.Store(va.Name, va.UID)
		f.cutOff.Store(node.Name, true)
		return nil
	})
}

// source reads the volume of va from the API server.
func (f *Fencer) source(ctx context.Context, va *storagev1.VolumeAttachment) (*v1.CSIPersistentVolumeSource, error) {
	name := va.Spec.Source.PersistentVolumeName
	if name == nil {
		return nil, errors.New("the VolumeAttachment has no PersistentVolume, so its storage cluster is unknown")
	}

	pv, err := f.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, *name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading PersistentVolume %s to know its storage cluster: %w", *name, err)
	}

	source := kube.CSISource(pv)
	if source == nil || !f.serves(source.Driver) {
		return nil, fmt.Errorf("PersistentVolume %s is not a volume of %s", *name, f.cfg.DriverName)
	}
	return source, nil
}

// fence records and blocks the addresses at which the storage sees a node. They replace the InternalIPs that the argument
// has, because a fence of those would stop nothing on a separate storage network.
func (f *Fencer) fence(ctx context.Context, node *v1.Node, fence volume.NetworkFence) error {
	secrets, err := f.secrets(ctx, fence)
	if err != nil {
		return err
	}

	var assumed bool
	fence.CIDRs, assumed, err = f.chooseAddresses(ctx, node)
	if err != nil {
		return err
	}

	// The record comes first. After a crash between the two steps, a fence without a record would never be lifted.
	if err := f.record(ctx, node, fence); err != nil {
		return err
	}
	f.cutOff.LoadOrStore(node.Name, false)

	if assumed {
		f.warn(node.Name, ReasonAddressesAssumed, "Fencing %s, on the assumption that the storage sees node %s nowhere else. If it does, two nodes can write to one volume. %s",
			strings.Join(fence.CIDRs, ", "), node.Name, stateAddresses)
	}

	return f.block(ctx, fence, secrets)
}

// record writes the fence on the Node and in the ConfigMap, and waits for calls that could undo it.
func (f *Fencer) record(ctx context.Context, node *v1.Node, fence volume.NetworkFence) error {
	rec, err := f.recordOf(node)
	if err != nil {
		return err
	}

	// A fence that has begun is completed with all addresses that are known now, even if the node responds again.
	begun := !rec.Released && slices.ContainsFunc(rec.Fences, func(earlier volume.NetworkFence) bool {
		return earlier.Driver == fence.Driver && maps.Equal(earlier.Parameters, fence.Parameters)
	})

	// The caller has decided from caches. If the node responds after all, the fence would take the volumes of working pods.
	if !begun {
		if err := f.mustHaveFailed(ctx, node); err != nil {
			return err
		}
	}
	fences := union(rec.Fences, []volume.NetworkFence{fence})
	if !begun || !rec.Has(fence) {
		if err := f.writeRecord(ctx, node, volume.NetworkFenceRecord{Fences: fences}); err != nil {
			return err
		}
	}

	stored, err := f.store.update(ctx, func(stored storedFences, _ *metav1.ObjectMeta) error {
		stored.add(node, []volume.NetworkFence{fence})
		return nil
	})
	if err != nil {
		// The fence is as safe without this copy, and reconcile retries.
		f.warn(node.Name, ReasonNotStored, "The fence is recorded only on the Node, so do not delete the Node before the fence is lifted: %v", err)
	}

	others, err := f.otherRecords(ctx, node.UID, node.Name, stored)
	if err != nil {
		return err
	}
	// The owner of a released record may be lifting it, and its call could undo ours. It starts no further call once it has
	// seen this record, so we wait for as long as one call can take.
	mayBeLifting := func(o otherRecord) bool { return o.released && fenceaddress.Overlap(o.cidrs, fence.CIDRs) != "" }
	if rec.Released || slices.ContainsFunc(others, mayBeLifting) {
		klog.FromContext(ctx).V(4).Info("Not fencing yet, because a call that lifts a fence of the same address may be in flight", "node", node.Name, "wait", f.cfg.HoldOff)
		select {
		case <-time.After(f.cfg.HoldOff):
		case <-ctx.Done():
			return fmt.Errorf("waiting until calls that lift a fence of the same address have ended: %w", context.Cause(ctx))
		}
	}

	// An earlier leader may have begun to lift this fence, and its call could arrive after ours.
	if begun {
		return f.awaitHoldOff(ctx)
	}

	return nil
}

func (f *Fencer) writeRecord(ctx context.Context, node *v1.Node, rec volume.NetworkFenceRecord) error {
	value, err := rec.Encode()
	if err != nil {
		return err
	}

	if err := f.patchNode(ctx, node, "metadata", "annotations", map[string]string{volume.NetworkFenceKey(f.cfg.DriverName): value}); err != nil {
		return fmt.Errorf("recording the fence on node %s: %w", node.Name, err)
	}
	return nil
}

// patchNode merges value into a field of exactly the Node that was read.
func (f *Fencer) patchNode(ctx context.Context, node *v1.Node, section, field string, value any) error {
	patch := map[string]map[string]any{"metadata": {"uid": node.UID, "resourceVersion": node.ResourceVersion}, "spec": {}}
	patch[section][field] = value
	_, err := kube.MergePatch(ctx, f.cfg.Client.CoreV1().Nodes(), node.Name, patch)
	return err
}

// mustHaveFailed refuses a node that works: all its pods would lose their volumes.
func (f *Fencer) mustHaveFailed(ctx context.Context, node *v1.Node) error {
	if !nodestate.Reported(node).Responds() {
		return nil
	}

	if f.cfg.LostStorage != nil && f.cfg.LostStorage(node.Name) {
		return nil
	}

	if failed, err := f.leaseExpired(ctx, node.Name); err != nil || failed {
		return err
	}

	return fmt.Errorf("node %s responds, so its pods are evicted instead of fenced", node.Name)
}

func (f *Fencer) leaseExpired(ctx context.Context, node string) (bool, error) {
	if f.cfg.NodeFailed == nil {
		return false, nil
	}
	return f.cfg.NodeFailed(ctx, node)
}

func (f *Fencer) getNode(ctx context.Context, name string) (*v1.Node, error) {
	node, err := f.cfg.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading node %s: %w", name, err)
	}
	return node, nil
}

// cachedNodes returns the Nodes sorted by name, so that messages do not change between retries.
func (f *Fencer) cachedNodes() []*v1.Node {
	nodes, _ := f.nodes.List(labels.Everything()) // listers do not fail
	slices.SortFunc(nodes, func(a, b *v1.Node) int { return strings.Compare(a.Name, b.Name) })
	return nodes
}

func (f *Fencer) recordOf(node *v1.Node) (volume.NetworkFenceRecord, error) {
	rec, err := volume.NetworkFenceRecordOf(node, f.cfg.DriverName)
	if err != nil {
		return rec, fmt.Errorf("%w; allow the node's addresses at the storage, then remove the annotation", err)
	}
	return rec, nil
}
