package snapshotter

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// annotationGroupHandle is snapshot-controller's, on the contents that it creates for the members of a group.
const annotationGroupHandle = "groupsnapshot.storage.k8s.io/volumeGroupSnapshotHandle"

// Run reconciles VolumeSnapshotContents until stop is closed or ctx ends. Only ctx cancels the calls in flight. Only the
// leader may run it, once at a time.
func (c *Controller) Run(ctx context.Context, stop <-chan struct{}) error {
	return c.run(ctx, stop, single{c.cfg.Driver, c.cfg.Capabilities}, singleNames(c.cfg))
}

func singleNames(cfg Config) names {
	return names{
		api: snapshotv1.SchemeGroupVersion, owner: "VolumeSnapshot", prefix: "snapshot.storage.kubernetes.io/",
		getSecret: "snapshotter-list-secret", queue: "csi-snapshotter-content",
		creationFailed: ReasonCreationFailed, checkFailed: ReasonCheckFailed, deleteError: ReasonDeleteError, snapshotName: cfg.SnapshotName,
	}
}

// single is the kind of a VolumeSnapshotContent.
type single struct {
	driver       Driver
	capabilities func() Capabilities
}

func (single) parse(u *unstructured.Unstructured) (*content, error) {
	obj, err := kube.Decode[snapshotv1.VolumeSnapshotContent](u)
	if err != nil {
		return nil, err
	}

	spec := obj.Spec
	st := ptr.Deref(obj.Status, snapshotv1.VolumeSnapshotContentStatus{})
	c := &content{
		TypeMeta:   obj.TypeMeta,
		ObjectMeta: obj.ObjectMeta,
		driver:     spec.Driver,
		class:      ptr.Deref(spec.VolumeSnapshotClassName, ""),
		owner:      spec.VolumeSnapshotRef,
		retain:     spec.DeletionPolicy != snapshotv1.VolumeSnapshotContentDelete,
		id:         cmp.Or(ptr.Deref(st.SnapshotHandle, ""), ptr.Deref(spec.Source.SnapshotHandle, "")),
		recorded:   ptr.Deref(st.SnapshotHandle, "") != "",
		ready:      ptr.Deref(st.ReadyToUse, false),
		failure:    messageOf(st.Error),
		size:       ptr.Deref(st.RestoreSize, 0),
	}

	c.inGroup = ptr.Deref(st.VolumeGroupSnapshotHandle, "") != ""
	if spec.Source.VolumeHandle != nil {
		c.volumes = []volume.Handle{volume.Handle(*spec.Source.VolumeHandle)}
		// On a pre-provisioned content the annotation is a backup tool's copy, and may have outlived the group.
		c.inGroup = c.inGroup || c.has(annotationGroupHandle)
	}
	if st.CreationTime != nil {
		c.created = time.Unix(0, *st.CreationTime)
	}
	return c, nil
}

func messageOf(err *snapshotv1.VolumeSnapshotError) string {
	if err == nil {
		return ""
	}
	return ptr.Deref(err.Message, "")
}

func (single) status(c *content, s snapshot) fields {
	st := fields{"snapshotHandle": s.id, "creationTime": s.created.UnixNano()}
	if s.size > 0 {
		st["restoreSize"] = s.size
	}
	if s.groupID != "" && !c.createsSnapshot() { // a snapshot that was created alone is deleted alone
		st["volumeGroupSnapshotHandle"] = s.groupID
	}
	return st
}

func (k single) create(ctx context.Context, c *content, req request, secrets map[string]string) (snapshot, error) {
	reply, err := k.driver.CreateSnapshot(ctx, &csi.CreateSnapshotRequest{
		Name: req.Name, SourceVolumeId: string(c.volumes[0]), Parameters: req.Parameters, Secrets: secrets,
	})
	return snapshotOf(reply.GetSnapshot()), err
}

func snapshotOf(s *csi.Snapshot) snapshot {
	return snapshot{id: s.GetSnapshotId(), ready: s.GetReadyToUse(), created: timeOf(s.GetCreationTime()), size: s.GetSizeBytes(), groupID: s.GetGroupSnapshotId()}
}

// timeOf is zero for a time that the driver has left out.
func timeOf(t *timestamppb.Timestamp) time.Time {
	if t.GetSeconds() <= 0 {
		return time.Time{}
	}
	return t.AsTime()
}

func (k single) get(ctx context.Context, c *content, secrets map[string]string) (snapshot, error) {
	switch caps := k.capabilities(); {
	case caps.Get && !caps.List:
		reply, err := k.driver.GetSnapshot(ctx, &csi.GetSnapshotRequest{SnapshotId: c.id, Secrets: secrets})
		return snapshotOf(reply.GetSnapshot()), err
	case !caps.List:
		return snapshot{id: c.id, ready: true}, nil // the driver cannot say otherwise
	}
	reply, err := k.driver.ListSnapshots(ctx, &csi.ListSnapshotsRequest{SnapshotId: c.id, Secrets: secrets})
	if err != nil {
		return snapshot{}, err
	}
	for _, entry := range reply.GetEntries() {
		// Some drivers answer with another form of the ID. One that ignores the filter lists several.
		if entry.GetSnapshot().GetSnapshotId() == c.id || len(reply.GetEntries()) == 1 {
			return snapshotOf(entry.GetSnapshot()), nil
		}
	}
	return snapshot{}, fmt.Errorf("the driver does not list snapshot %s", c.id)
}

func (k single) delete(ctx context.Context, c *content, secrets map[string]string) error {
	_, err := k.driver.DeleteSnapshot(ctx, &csi.DeleteSnapshotRequest{SnapshotId: c.id, Secrets: secrets})
	return err
}
