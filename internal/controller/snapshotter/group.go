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

// memberKeeper returns the name of a content that needs one of a group's snapshots, or "". It lists
// the contents, whose cache belongs to a Run that may be switched off.
func (r *reconciler) memberKeeper(ctx context.Context, c *content) (name string, err error) {
	contents := pager.New(func(ctx context.Context, page metav1.ListOptions) (runtime.Object, error) {
		ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
		defer cancel()
		return r.cfg.Dynamic.Resource(snapshotv1.SchemeGroupVersion.WithResource("volumesnapshotcontents")).List(ctx, page)
	})
	err = contents.EachListItem(ctx, metav1.ListOptions{}, func(obj runtime.Object) error {
		m, err := single{}.parse(obj.(*unstructured.Unstructured))
		if err != nil || m.driver != c.driver || !slices.Contains(c.members, m.id) {
			return err
		}
		keeps, err := r.keepsGroup(ctx, c, m)
		if keeps {
			name = m.Name
		}
		return err
	})
	if err != nil {
		return "", fmt.Errorf("checking the contents of the group's members: %w", err)
	}
	return name, nil
}

// keepsGroup reports whether the content of a member needs it beyond the deletion of the group. snapshot-controller
// releases the group's own contents only after the group has gone, so the group cannot wait for that.
func (r *reconciler) keepsGroup(ctx context.Context, group, m *content) (bool, error) {
	n := singleNames(r.cfg)
	switch {
	case m.retain:
		return true, nil
	case !m.imported() || !n.needsSnapshot(m):
		return false, nil
	case !group.imported():
		return true, nil
	}
	// The own members of an imported group are imported too, and their VolumeSnapshots are deleted with it.
	owner, err := r.readOwner(ctx, n, m)
	return owner == nil || owner.GetUID() != m.owner.UID || owner.GetDeletionTimestamp() == nil, err
}

// group is the kind of a VolumeGroupSnapshotContent.
type group struct{ driver Driver }

func (group) parse(u *unstructured.Unstructured) (*content, error) {
	obj, err := kube.Decode[groupv1.VolumeGroupSnapshotContent](u)
	if err != nil {
		return nil, err
	}
	spec, st := obj.Spec, ptr.Deref(obj.Status, groupv1.VolumeGroupSnapshotContentStatus{})
	imported := ptr.Deref(spec.Source.GroupSnapshotHandles, groupv1.GroupSnapshotHandles{})
	c := &content{
		TypeMeta: obj.TypeMeta, ObjectMeta: obj.ObjectMeta, driver: spec.Driver, class: ptr.Deref(spec.VolumeGroupSnapshotClassName, ""),
		owner: spec.VolumeGroupSnapshotRef, retain: spec.DeletionPolicy != snapshotv1.VolumeSnapshotContentDelete,
		id:       cmp.Or(ptr.Deref(st.VolumeGroupSnapshotHandle, ""), imported.VolumeGroupSnapshotHandle),
		recorded: ptr.Deref(st.VolumeGroupSnapshotHandle, "") != "", ready: ptr.Deref(st.ReadyToUse, false), failure: messageOf(st.Error),
		created: ptr.Deref(st.CreationTime, metav1.Time{}).Time,
	}
	for _, handle := range spec.Source.VolumeHandles {
		c.volumes = append(c.volumes, volume.Handle(handle))
	}
	for _, member := range st.VolumeSnapshotInfoList {
		c.members = append(c.members, member.SnapshotHandle)
	}
	if c.members == nil {
		c.members = imported.VolumeSnapshotHandles
	}
	return c, nil
}

func (group) status(c *content, s snapshot) fields {
	st := fields{"volumeGroupSnapshotHandle": s.id, "creationTime": metav1.NewTime(s.created)}
	if c.imported() || len(c.members) > 0 {
		return st // snapshot-controller creates an object for each member, and these have theirs
	}
	var members []groupv1.VolumeSnapshotInfo
	for _, m := range s.members {
		member := groupv1.VolumeSnapshotInfo{
			VolumeHandle: m.GetSourceVolumeId(), SnapshotHandle: m.GetSnapshotId(), ReadyToUse: ptr.To(m.GetReadyToUse()),
			CreationTime: ptr.To(cmp.Or(timeOf(m.GetCreationTime()), s.created).UnixNano()),
		}
		if m.GetSizeBytes() > 0 {
			member.RestoreSize = ptr.To(m.GetSizeBytes())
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
