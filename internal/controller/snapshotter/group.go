package snapshotter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	groupv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumegroupsnapshot/v1"
	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/pager"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// RunGroups is Run for VolumeGroupSnapshotContents. version is that in which the API server has them: v1 or v1beta2,
// which have the same fields.
func (c *Controller) RunGroups(ctx context.Context, stop <-chan struct{}, version string) error {
	return c.run(ctx, stop, group{c.cfg.Driver}, names{
		api: schema.GroupVersion{Group: groupv1.GroupName, Version: version}, owner: "VolumeGroupSnapshot", prefix: "groupsnapshot.storage.kubernetes.io/",
		getSecret: "group-snapshotter-get-secret", queue: "csi-snapshotter-groupsnapshotcontent",
		creationFailed: ReasonGroupCreationFailed, checkFailed: ReasonGroupCheckFailed, deleteError: ReasonGroupDeleteError, snapshotName: c.cfg.GroupSnapshotName,
	})
}

// findContentNeedingMember returns the name of a VolumeSnapshotContent that still needs one of a group's snapshots, or
// "". Deleting the group would delete that snapshot too.
func (r *reconciler) findContentNeedingMember(ctx context.Context, group *content) (name string, err error) {
	// The cache of VolumeSnapshotContents belongs to Run, which may be switched off.
	contents := pager.New(func(ctx context.Context, page metav1.ListOptions) (runtime.Object, error) {
		ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
		defer cancel()
		return r.cfg.Dynamic.Resource(snapshotv1.SchemeGroupVersion.WithResource("volumesnapshotcontents")).List(ctx, page)
	})

	err = contents.EachListItem(ctx, metav1.ListOptions{}, func(obj runtime.Object) error {
		c, err := single{}.parse(obj.(*unstructured.Unstructured))
		if err != nil {
			return err
		}
		if c.driver != group.driver || !slices.Contains(group.members, c.id) {
			return nil
		}

		needed, err := r.isMemberNeeded(ctx, group, c)
		if needed {
			name = c.Name
		}
		return err
	})
	if err != nil {
		return "", fmt.Errorf("checking the contents of the group's members: %w", err)
	}
	return name, nil
}

// isMemberNeeded reports whether member, a VolumeSnapshotContent for one of a group's snapshots, needs that snapshot
// after the group has been deleted.
//
// Each snapshot has a content that belongs to the group, and a user may have created further ones. snapshot-controller
// releases those that belong to the group only after the group has gone, so waiting for them would never end.
func (r *reconciler) isMemberNeeded(ctx context.Context, group, member *content) (bool, error) {
	if member.retain {
		return true, nil
	}

	// snapshot-controller has created this content for the group.
	if !member.preProvisioned() {
		return false, nil
	}

	// The content itself asks for the deletion of the snapshot.
	memberNames := singleNames(r.cfg)
	if !memberNames.needsSnapshot(member) {
		return false, nil
	}

	// No pre-provisioned content belongs to a dynamic group. A user has created this one to use the snapshot separately.
	if !group.preProvisioned() {
		return true, nil
	}

	// In a pre-provisioned group all contents are pre-provisioned, so only their VolumeSnapshots tell them apart: those
	// that belong to the group are being deleted with it. A missing or replaced VolumeSnapshot proves nothing.
	owner, err := r.readOwner(ctx, memberNames, member)
	if err != nil {
		return false, err
	}
	deletedWithGroup := owner != nil && owner.GetUID() == member.owner.UID && owner.GetDeletionTimestamp() != nil
	return !deletedWithGroup, nil
}

// group is the kind of a VolumeGroupSnapshotContent.
type group struct{ driver Driver }

func (group) parse(u *unstructured.Unstructured) (*content, error) {
	obj, err := kube.Decode[groupv1.VolumeGroupSnapshotContent](u)
	if err != nil {
		return nil, err
	}

	spec := obj.Spec
	st := ptr.Deref(obj.Status, groupv1.VolumeGroupSnapshotContentStatus{})
	existing := ptr.Deref(spec.Source.GroupSnapshotHandles, groupv1.GroupSnapshotHandles{})
	c := &content{
		TypeMeta:   obj.TypeMeta,
		ObjectMeta: obj.ObjectMeta,
		driver:     spec.Driver,
		class:      ptr.Deref(spec.VolumeGroupSnapshotClassName, ""),
		owner:      spec.VolumeGroupSnapshotRef,
		retain:     spec.DeletionPolicy != snapshotv1.VolumeSnapshotContentDelete,
		id:         cmp.Or(ptr.Deref(st.VolumeGroupSnapshotHandle, ""), existing.VolumeGroupSnapshotHandle),
		recorded:   ptr.Deref(st.VolumeGroupSnapshotHandle, "") != "",
		ready:      ptr.Deref(st.ReadyToUse, false),
		failure:    messageOf(st.Error),
		created:    ptr.Deref(st.CreationTime, metav1.Time{}).Time,
	}
	for _, handle := range spec.Source.VolumeHandles {
		c.volumes = append(c.volumes, volume.Handle(handle))
	}

	// The status lists the members of a dynamic group, and the spec those of a pre-provisioned one.
	for _, member := range st.VolumeSnapshotInfoList {
		c.members = append(c.members, member.SnapshotHandle)
	}
	if c.members == nil {
		c.members = existing.VolumeSnapshotHandles
	}
	return c, nil
}

func (group) status(c *content, s snapshot) fields {
	st := fields{"volumeGroupSnapshotHandle": s.id, "creationTime": metav1.NewTime(s.created)}

	// snapshot-controller creates a VolumeSnapshot and a content for each member in the status. So the list is written
	// only once, and never for a pre-provisioned group, whose members have their objects already.
	if c.preProvisioned() || len(c.members) > 0 {
		return st
	}

	var members []groupv1.VolumeSnapshotInfo
	for _, m := range s.members {
		member := groupv1.VolumeSnapshotInfo{
			VolumeHandle: m.GetSourceVolumeId(), SnapshotHandle: m.GetSnapshotId(), ReadyToUse: new(m.GetReadyToUse()),
			CreationTime: new(cmp.Or(timeOf(m.GetCreationTime()), s.created).UnixNano()),
		}
		if m.GetSizeBytes() > 0 {
			member.RestoreSize = new(m.GetSizeBytes())
		}
		members = append(members, member)
	}
	st["volumeSnapshotInfoList"] = members
	return st
}

func (k group) create(ctx context.Context, c *content, req request, secrets map[string]string) (snapshot, error) {
	call := &csi.CreateVolumeGroupSnapshotRequest{Name: req.Name, Parameters: req.Parameters, Secrets: secrets}
	for _, handle := range c.volumes {
		call.SourceVolumeIds = append(call.SourceVolumeIds, string(handle))
	}
	reply, err := k.driver.CreateGroupSnapshot(ctx, call)
	return groupOf(reply.GetGroupSnapshot()), err
}

func groupOf(g *csi.VolumeGroupSnapshot) snapshot {
	return snapshot{id: g.GetGroupSnapshotId(), ready: g.GetReadyToUse(), created: timeOf(g.GetCreationTime()), members: g.GetSnapshots()}
}

func (k group) get(ctx context.Context, c *content, secrets map[string]string) (snapshot, error) {
	reply, err := k.driver.GetGroupSnapshot(ctx, &csi.GetVolumeGroupSnapshotRequest{GroupSnapshotId: c.id, SnapshotIds: c.members, Secrets: secrets})
	return groupOf(reply.GetGroupSnapshot()), err
}

func (k group) delete(ctx context.Context, c *content, secrets map[string]string) error {
	if len(c.members) == 0 {
		return errors.New("the driver has not named the group's members: set deletionPolicy to Retain, and delete the group on the storage")
	}
	_, err := k.driver.DeleteGroupSnapshot(ctx, &csi.DeleteVolumeGroupSnapshotRequest{GroupSnapshotId: c.id, SnapshotIds: c.members, Secrets: secrets})
	return err
}
