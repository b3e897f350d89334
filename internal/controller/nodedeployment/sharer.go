package nodedeployment

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Sharer decides which claims belong to one node, and acquires unassigned ones. It is safe for concurrent use
// on different claims.
type Sharer struct {
	cfg      Config
	backoffs *backoffs
}

// New validates the config and returns a Sharer.
func New(cfg Config) (*Sharer, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	return &Sharer{cfg: cfg, backoffs: newBackoffs(cfg.BaseDelay, cfg.MaxDelay, cfg.Random)}, nil
}

// Share implements provisioner.Sharer. It never sleeps. An acquired claim counts as ours only once the
// informer delivers the change, which requeues the claim.
func (s *Sharer) Share(ctx context.Context, claim *v1.PersistentVolumeClaim) (mine bool, requeueAfter time.Duration, err error) {
	name := provisioner.ClassName(claim)
	class, err := s.cfg.Classes.Get(name)
	if err != nil && !apierrors.IsNotFound(err) {
		return false, 0, fmt.Errorf("reading StorageClass %q: %w", name, err)
	}

	switch decide(s.situation(ctx, claim, class)) {
	case provision:
		return true, 0, nil
	case ignore:
		s.backoffs.forget(claim.UID)
		return false, 0, nil
	}

	// Each node waits for a random time, or all would write to the claim at once.
	if wait := s.backoffs.wait(claim.UID, s.cfg.Clock.Now()); wait > 0 {
		return false, wait, nil
	}

	ctx = klog.NewContext(ctx, klog.FromContext(ctx).WithValues("claim", klog.KObj(claim), "node", s.cfg.Node))
	if !s.fits(ctx, claim, class) {
		delay := s.backoffs.fail(claim.UID, s.cfg.Clock.Now(), forLackOfCapacity)
		return false, delay, nil
	}

	err = s.acquire(ctx, claim)
	switch {
	case err == nil:
		s.backoffs.succeed(claim.UID, s.cfg.Clock.Now())
		klog.FromContext(ctx).V(2).Info("Acquired the claim")
		return false, 0, nil
	case apierrors.IsNotFound(err):
		s.backoffs.forget(claim.UID)
		return false, 0, nil
	case apierrors.IsConflict(err):
		klog.FromContext(ctx).V(4).Info("The claim has changed meanwhile")
		delay := s.backoffs.fail(claim.UID, s.cfg.Clock.Now(), forOtherCause)
		return false, delay, nil
	default:
		return false, 0, fmt.Errorf("acquiring claim %s/%s for node %s: %w", claim.Namespace, claim.Name, s.cfg.Node, err)
	}
}

// Owns implements provisioner.Sharer.
func (s *Sharer) Owns(claim *v1.PersistentVolumeClaim) bool {
	return provisioner.SelectedNode(claim) == s.cfg.Node
}

func (s *Sharer) situation(ctx context.Context, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass) situation {
	sit := situation{node: s.cfg.Node, selected: provisioner.SelectedNode(claim), class: class, immediate: s.cfg.Immediate}
	if class == nil || sit.selected != "" {
		return sit
	}

	admitted, err := s.cfg.Place.Admitted(class.AllowedTopologies)
	if err != nil {
		klog.FromContext(ctx).V(2).Info("The allowedTopologies of a class cannot be used", "storageClass", class.Name, "reason", err.Error())
	}
	sit.admitted = admitted && err == nil
	return sit
}

// fits reports whether to try to acquire a claim. It logs each reason only once, because every node may find
// the same.
func (s *Sharer) fits(ctx context.Context, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	hasCapacity, err := s.cfg.HasRoom(ctx, claim, class)
	reason := "the driver has no capacity for the claim on this node"
	switch {
	case err == nil && hasCapacity:
		return true
	case err != nil && volume.OutcomeOf(err) != volume.OutcomeRetry:
		klog.FromContext(ctx).V(2).Info("Cannot check the driver's capacity, acquiring the claim anyway", "reason", err.Error())
		return true
	case err != nil:
		reason = err.Error()
	}

	isNew := s.backoffs.reasonChanged(claim.UID, reason)
	if isNew {
		klog.FromContext(ctx).Info("Not acquiring the claim for now", "reason", reason)
	}
	return false
}

// decision is what a node does with a claim.
type decision int

const (
	// ignore means that the claim belongs to another node, or that this node may not acquire it.
	ignore decision = iota
	// provision means that the claim belongs to this node.
	provision
	// compete means that the first node to annotate the claim gets it.
	compete
)

// situation is the input of decide.
type situation struct {
	// node is this node. selected is the claim's selected node, if any.
	node, selected string
	// class is nil if the claim's StorageClass is not in the cache.
	class *storagev1.StorageClass
	// immediate is Config.Immediate.
	immediate bool
	// admitted is true if the class allows this node's segment.
	admitted bool
}

// decide assigns a claim to its selected node regardless of the class: provisioning reports any mismatch.
func decide(s situation) decision {
	switch {
	case s.selected == s.node:
		return provision
	case s.selected != "", s.class == nil, !s.immediate, !s.admitted:
		return ignore
	case s.class.VolumeBindingMode != nil && *s.class.VolumeBindingMode != storagev1.VolumeBindingImmediate:
		return ignore
	default:
		return compete
	}
}

// acquire sets the selected node, or returns a conflict if the claim has changed. It patches, because the cached
// claim may be trimmed. If the role allows only updates, as external-provisioner's does, it reads the whole
// claim first.
func (s *Sharer) acquire(ctx context.Context, claim *v1.PersistentVolumeClaim) error {
	// Without the resourceVersion, two nodes could each take the claim, and each create a volume.
	patch := map[string]any{"metadata": map[string]any{
		"uid": claim.UID, "resourceVersion": claim.ResourceVersion,
		"annotations": map[string]string{provisioner.AnnotationSelectedNode: s.cfg.Node},
	}}

	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	claims := s.cfg.Client.CoreV1().PersistentVolumeClaims(claim.Namespace)
	_, err := kube.MergePatch(ctx, claims, claim.Name, patch)
	if !apierrors.IsForbidden(err) {
		return err
	}

	live, err := claims.Get(ctx, claim.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}

	// Another node may have acquired the claim since the cache saw it. The update would overwrite its name.
	if live.UID != claim.UID || live.ResourceVersion != claim.ResourceVersion {
		return apierrors.NewConflict(v1.Resource("persistentvolumeclaims"), claim.Name, fmt.Errorf("it has changed"))
	}

	metav1.SetMetaDataAnnotation(&live.ObjectMeta, provisioner.AnnotationSelectedNode, s.cfg.Node)
	_, err = claims.Update(ctx, live, metav1.UpdateOptions{})
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w; allow patch or update of persistentvolumeclaims", err)
	}
	return err
}
