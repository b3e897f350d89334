package snapshotter

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// content is a VolumeSnapshotContent or a VolumeGroupSnapshotContent. It is read-only.
type content struct {
	metav1.TypeMeta
	metav1.ObjectMeta
	driver, class string
	// owner is the VolumeSnapshot or VolumeGroupSnapshot. It has no UID until a pre-provisioned content is bound.
	owner v1.ObjectReference
	// retain is true for every policy but Delete.
	retain bool
	// volumes are the sources of a dynamic content. A pre-provisioned one has none.
	volumes []volume.Handle
	// id is the snapshot's handle in the status, or else in the spec. members are the handles of a group's snapshots.
	id      string
	members []string
	// inGroup: the snapshot is created and deleted only with its group.
	inGroup bool

	// The rest is from the status. recorded means that it has the handle.
	recorded, ready bool
	created         time.Time
	size            int64
	failure         string
}

// DeepCopyObject implements runtime.Object.
func (c *content) DeepCopyObject() runtime.Object {
	copied := *c
	copied.ObjectMeta = *c.DeepCopy()
	copied.volumes = slices.Clone(c.volumes)
	copied.members = slices.Clone(c.members)
	return &copied
}

func (c *content) has(annotation string) bool { return metav1.HasAnnotation(c.ObjectMeta, annotation) }

// createsSnapshot reports whether the snapshot is created by a call for this content, and not with a group or by a user.
func (c *content) createsSnapshot() bool { return !c.preProvisioned() && !c.inGroup }

// preProvisioned reports whether the content names a snapshot that exists already, instead of the volumes to copy.
func (c *content) preProvisioned() bool { return len(c.volumes) == 0 }

// snapshot is what the driver reports on a snapshot or a group.
type snapshot struct {
	id      string
	ready   bool
	created time.Time
	// size and groupID are those of a single snapshot, and may be zero.
	size    int64
	groupID string
	members []*csi.Snapshot
}

// kind is what differs between single and group snapshots.
type kind interface {
	parse(*unstructured.Unstructured) (*content, error)
	// status returns the fields of the status that describe s.
	status(c *content, s snapshot) fields
	create(ctx context.Context, c *content, req request, secrets map[string]string) (snapshot, error)
	get(ctx context.Context, c *content, secrets map[string]string) (snapshot, error)
	delete(ctx context.Context, c *content, secrets map[string]string) error
}

// names are those that external-snapshotter uses for a kind.
type names struct {
	api schema.GroupVersion
	// owner is the kind of a content's owner. The other kinds, and the resources, are named after it.
	owner string
	// prefix begins the annotations and the finalizer.
	prefix string
	// getSecret begins the parameters of a class that name the secret of a poll.
	getSecret                                string
	queue                                    string
	creationFailed, checkFailed, deleteError string
	snapshotName                             func(types.UID) string
}

func (n names) word() string { return strings.ToLower(n.owner) }

// resource appends a suffix such as "contents" to the name of the owner.
func (n names) resource(suffix string) schema.GroupVersionResource {
	return n.api.WithResource(n.word() + suffix)
}

func (n names) finalizer() string { return n.prefix + n.word() + "content-bound-protection" }

// beingCreated is our annotation while a call may have created a snapshot that the status does not name.
func (n names) beingCreated() string { return n.prefix + n.word() + "-being-created" }

// beingDeleted is snapshot-controller's annotation once the owner no longer needs the content.
func (n names) beingDeleted() string { return n.prefix + n.word() + "-being-deleted" }

// secretOf returns the secret that snapshot-controller has resolved for create and delete, or nil.
func (n names) secretOf(c *content) *v1.SecretReference {
	name, namespace := n.prefix+"deletion-secret-name", n.prefix+"deletion-secret-namespace"
	if !c.has(name) || !c.has(namespace) {
		return nil
	}
	return &v1.SecretReference{Name: c.Annotations[name], Namespace: c.Annotations[namespace]}
}

func (n names) protected(c *content) bool { return slices.Contains(c.Finalizers, n.finalizer()) }

// released reports whether the content shows that no owner needs it. That the owner is missing shows nothing: it may
// have gone with its CRD, or live in another cluster.
func (n names) released(c *content) bool {
	unbound := c.preProvisioned() && c.owner.UID == ""
	return unbound || c.has(n.beingDeleted())
}

// needsSnapshot is false only for a content that asks for the deletion of its snapshot.
func (n names) needsSnapshot(c *content) bool {
	return c.DeletionTimestamp == nil || c.retain || !n.released(c)
}
