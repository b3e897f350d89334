// Package snapshotter creates and deletes the snapshots of VolumeSnapshotContents and VolumeGroupSnapshotContents, in
// place of external-snapshotter's sidecar. snapshot-controller still creates, binds and deletes the objects.
//
// Both kinds are read into one type (content.go), and differ only in their names and calls (single.go, group.go).
// A content is its own durable record (docs/adr/0038), and takes these steps:
//
//  1. Once it has snapshot-controller's finalizer, the request is written to its annotations (create.go).
//  2. The driver is called, until it answers, even if the content is deleted.
//  3. The status gets the handle, and the annotations are removed.
//  4. The call is repeated until the snapshot is ready. A pre-provisioned one is looked up instead (poll.go).
//  5. When the content is deleted and released, so is the snapshot, unless it must stay. Then the finalizer is removed (delete.go).
package snapshotter
