// Package networkfence cuts failed nodes off from the storage cluster of a volume, using the
// NetworkFence service of csi-addons. Each fence is recorded on the Node before the driver is called:
// by the time it is lifted, the node may have a new address and the volume may be gone.
package networkfence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/singleflight"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/retry"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ReasonNodeDeleted is the event on a Node that was deleted while it was cut off.
const ReasonNodeDeleted = "DeletedWhileFenced"

// Driver is the CSI driver. A nil error means that the storage has acknowledged the call.
type Driver interface {
	FenceNetwork(ctx context.Context, cidrs []string, parameters, secrets map[string]string) error
	UnfenceNetwork(ctx context.Context, cidrs []string, parameters, secrets map[string]string) error
}

// Config configures a Fencer. Only NodeFailed is optional.
type Config struct {
	DriverName string
	Driver     Driver
	Client     kubernetes.Interface
	Informers  informers.SharedInformerFactory
	Recorder   record.EventRecorder
	IsLeader   func() bool
	// NodeFailed reports nodes that have failed though they are still Ready.
	NodeFailed func(ctx context.Context, node string) (bool, error)
	// HoldOff is how long after the start of Run a call of an earlier leader may still take effect.
	HoldOff time.Duration
}

// Fencer fences nodes.
type Fencer struct {
	cfg Config
	// calls lets the volumes of one storage cluster share a call that is in flight.
	calls singleflight.Group
	// holdOffOver is closed when the calls of an earlier leader have ended.
	holdOffOver chan struct{}
}

// New returns a Fencer that also reports Nodes that are deleted while fenced.
func New(cfg Config) (*Fencer, error) {
	f := &Fencer{cfg: cfg, holdOffOver: make(chan struct{})}
	_, err := cfg.Informers.Core().V1().Nodes().Informer().AddEventHandler(kube.OnChange(f.nodeDeleted))
	if err != nil {
		return nil, fmt.Errorf("watching nodes: %w", err)
	}
	return f, nil
}

// Run is called once this process leads, and returns when ctx ends.
func (f *Fencer) Run(ctx context.Context) error {
	select {
	case <-time.After(f.cfg.HoldOff):
		close(f.holdOffOver)
		<-ctx.Done()
	case <-ctx.Done():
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

// Fence cuts the node of va off from the storage cluster of its volume. It refuses a Ready node,
// unless the fence is already recorded.
func (f *Fencer) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	source, err := f.source(ctx, va)
	if err != nil {
		return err
	}
	return retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		node, err := f.cfg.Client.CoreV1().Nodes().Get(ctx, va.Spec.NodeName, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return fmt.Errorf("node %s was deleted, so its addresses are not known and the storage cannot refuse them", va.Spec.NodeName)
		}
		if err != nil {
			return fmt.Errorf("reading node %s: %w", va.Spec.NodeName, err)
		}
		fence, err := volume.NetworkFenceOf(node, source)
		if err != nil {
			return err
		}
		_, err, _ = f.calls.Do(fmt.Sprint(node.Name, fence.CIDRs, fence.Parameters, fence.Secret), func() (any, error) {
			return nil, f.fence(ctx, node, fence)
		})
		return err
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
	if source == nil || source.Driver != f.cfg.DriverName {
		return nil, fmt.Errorf("PersistentVolume %s is not a volume of %s", *name, f.cfg.DriverName)
	}
	return source, nil
}

func (f *Fencer) fence(ctx context.Context, node *v1.Node, fence volume.NetworkFence) error {
	secrets, err := f.secrets(ctx, fence)
	if err != nil {
		return err
	}
	if err := f.record(ctx, node, fence); err != nil {
		return err
	}
	return f.cfg.Driver.FenceNetwork(ctx, fence.CIDRs, fence.Parameters, secrets)
}

// record writes the fence on the Node, unless it is there.
func (f *Fencer) record(ctx context.Context, node *v1.Node, fence volume.NetworkFence) error {
	rec, err := f.recordOf(node)
	if err != nil {
		return err
	}
	if rec.Has(fence) {
		return f.awaitHoldOff(ctx)
	}
	if err := f.mustHaveFailed(ctx, node); err != nil {
		return err
	}
	rec.Fences = append(rec.Fences, fence)
	value, err := rec.Encode()
	if err != nil {
		return err
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": node.UID, "resourceVersion": node.ResourceVersion,
		"annotations": map[string]string{volume.NetworkFenceKey(f.cfg.DriverName): value},
	}})
	if err != nil {
		return fmt.Errorf("encoding a patch of node %s: %w", node.Name, err)
	}
	if _, err := f.cfg.Client.CoreV1().Nodes().Patch(ctx, node.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("recording the fence on node %s: %w", node.Name, err)
	}
	return nil
}

// mustHaveFailed refuses a node that works: all its pods would lose their volumes.
func (f *Fencer) mustHaveFailed(ctx context.Context, node *v1.Node) error {
	if !kube.NodeReady(node) {
		return nil
	}
	if f.cfg.NodeFailed != nil {
		if failed, err := f.cfg.NodeFailed(ctx, node.Name); err != nil || failed {
			return err
		}
	}
	return fmt.Errorf("node %s is Ready, so its pods are evicted instead of fenced", node.Name)
}

// Unfence lifts all fences of a node. It does not change the Node: the record is removed together with
// the node's hold.
func (f *Fencer) Unfence(ctx context.Context, name string) error {
	node, err := f.cfg.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil // nodeDeleted has reported it
	}
	if err != nil {
		return fmt.Errorf("reading node %s: %w", name, err)
	}
	rec, err := f.recordOf(node)
	if err != nil {
		return err
	}
	if len(rec.Fences) == 0 {
		return nil
	}
	if err := f.awaitHoldOff(ctx); err != nil {
		return err
	}
	for _, fence := range rec.Fences {
		secrets, err := f.secrets(ctx, fence)
		if err != nil {
			return err
		}
		if err := f.cfg.Driver.UnfenceNetwork(ctx, fence.CIDRs, fence.Parameters, secrets); err != nil {
			return err
		}
	}
	return nil
}

func (f *Fencer) recordOf(node *v1.Node) (volume.NetworkFenceRecord, error) {
	rec, err := volume.NetworkFenceRecordOf(node, f.cfg.DriverName)
	if err != nil {
		return rec, fmt.Errorf("%w; allow the node's addresses at the storage, then remove the annotation", err)
	}
	return rec, nil
}

// secrets reads the credentials for the storage cluster.
func (f *Fencer) secrets(ctx context.Context, fence volume.NetworkFence) (map[string]string, error) {
	if fence.Secret == nil {
		return nil, nil
	}
	secret, err := f.cfg.Client.CoreV1().Secrets(fence.Secret.Namespace).Get(ctx, fence.Secret.Name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("reading secret %s/%s for the storage cluster: %w", fence.Secret.Namespace, fence.Secret.Name, err)
	}
	secrets := make(map[string]string, len(secret.Data))
	for k, v := range secret.Data {
		secrets[k] = string(v)
	}
	return secrets, nil
}

// nodeDeleted reports a Node that was deleted while fenced. The record is lost with the Node and the
// machine may still be running, so the fence stays in place.
func (f *Fencer) nodeDeleted(node, after *v1.Node) {
	if after != nil || !f.cfg.IsLeader() {
		return
	}
	value, fenced := node.Annotations[volume.NetworkFenceKey(f.cfg.DriverName)]
	if !fenced {
		return
	}
	f.cfg.Recorder.Eventf(kube.NodeReference(node.Name), v1.EventTypeWarning, ReasonNodeDeleted,
		"The Node was deleted while its addresses were fenced, and they stay fenced. Once its machine is off, allow them at the storage, or no machine with these addresses can use it: %s", value)
}
