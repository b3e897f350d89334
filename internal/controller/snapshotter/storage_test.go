package snapshotter_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const size = 1 << 30

// call is a call for a snapshot or a group. Its method is create, get, list or delete.
type call struct {
	method, name, id    string
	volumes, members    []string
	parameters, secrets map[string]string
}

// fault wraps a call. serve gives the call its effect.
type fault func(ctx context.Context, c call, serve func() error) error

// habits are how a driver differs from the plainest one.
type habits struct {
	fault fault
	// readyAfter is how long a snapshot takes.
	readyAfter time.Duration
	// forgetful: each create makes another snapshot.
	forgetful bool
	// edit changes a reply. That about a single snapshot is the only member.
	edit func(method string, reply *csi.VolumeGroupSnapshot)
}

type stored struct {
	call
	created, ready time.Time
}

// storage is the driver. A snapshot of several volumes is a group.
type storage struct {
	mu        sync.Mutex
	habits    habits
	snapshots map[string]stored
	calls     []call
}

func newStorage() *storage { return &storage{snapshots: map[string]stored{}} }

func memberID(group, volume string) string { return group + "/" + volume }

func (s *storage) set(h habits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.habits = h
}

func (s *storage) ids() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.snapshots))
}

// received returns the calls of a method, or all for "".
func (s *storage) received(method string) []call {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.calls), func(c call) bool { return method != "" && c.method != method })
}

func (s *storage) count(method string) int { return len(s.received(method)) }

// last returns the latest call of a method, if any.
func (s *storage) last(method string) call {
	calls := append([]call{{}}, s.received(method)...)
	return calls[len(calls)-1]
}

func (s *storage) take(c call) (stored, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.id = "id-" + c.name
	switch found, exists := s.snapshots[c.id]; {
	case exists && s.habits.forgetful:
		c.id += fmt.Sprint("-", len(s.snapshots))
	case exists && !maps.Equal(found.parameters, c.parameters):
		return stored{}, failure(codes.AlreadyExists)
	case exists:
		return found, nil
	}
	for _, v := range c.volumes {
		c.members = append(c.members, memberID(c.id, v))
	}
	s.snapshots[c.id] = stored{c, time.Now(), time.Now().Add(s.habits.readyAfter)}
	return s.snapshots[c.id], nil
}

// apply gives a call its effect, and returns the snapshot or the group that it is about.
func (s *storage) apply(c call) (stored, error) {
	if c.method == "create" {
		return s.take(c)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	id, _, member := strings.Cut(c.id, "/")
	found, exists := s.snapshots[id]
	switch {
	case !exists && c.method == "get":
		return found, failure(codes.NotFound)
	case member && c.method == "delete", !member && len(found.volumes) > 1 && !slices.Equal(c.members, found.members):
		return found, failure(codes.InvalidArgument)
	case c.method == "delete":
		delete(s.snapshots, id)
	}
	return found, nil
}

func (s *storage) handle(ctx context.Context, c call) (*csi.VolumeGroupSnapshot, error) {
	if ctx.Err() != nil {
		return nil, classified{failure(codes.Canceled), volume.OutcomeRetry}
	}
	s.mu.Lock()
	s.calls = append(s.calls, c)
	h := s.habits
	s.mu.Unlock()
	var found stored
	serve := func() (err error) {
		found, err = s.apply(c)
		return err
	}
	if h.fault == nil {
		h.fault = func(_ context.Context, _ call, serve func() error) error { return serve() }
	}
	if err := h.fault(ctx, c, serve); err != nil {
		class := map[string]csiclient.Class{"create": csiclient.Create, "delete": csiclient.Delete, "get": csiclient.Read, "list": csiclient.Read}[c.method]
		outcome, _ := csiclient.Classify(class, status.Code(err))
		return nil, classified{err, outcome}
	}
	reply := found.describe(c.id)
	if h.edit != nil {
		h.edit(c.method, reply)
	}
	return reply, nil
}

// describe leaves out the other members if asked is a member.
func (s stored) describe(asked string) *csi.VolumeGroupSnapshot {
	g := &csi.VolumeGroupSnapshot{GroupSnapshotId: s.id, CreationTime: timestamppb.New(s.created), ReadyToUse: !time.Now().Before(s.ready)}
	for i, v := range s.volumes {
		m := &csi.Snapshot{SnapshotId: s.members[i], GroupSnapshotId: s.id, SourceVolumeId: v, SizeBytes: size, CreationTime: g.CreationTime, ReadyToUse: g.ReadyToUse}
		if len(s.volumes) == 1 {
			m.SnapshotId, m.GroupSnapshotId = s.id, ""
		}
		if !strings.Contains(asked, "/") || asked == m.SnapshotId {
			g.Snapshots = append(g.Snapshots, m)
		}
	}
	return g
}

func first(g *csi.VolumeGroupSnapshot) *csi.Snapshot {
	return append(g.GetSnapshots(), nil)[0]
}

func (s *storage) CreateSnapshot(ctx context.Context, r *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	g, err := s.handle(ctx, call{method: "create", name: r.Name, volumes: []string{r.SourceVolumeId}, parameters: r.Parameters, secrets: r.Secrets})
	return &csi.CreateSnapshotResponse{Snapshot: first(g)}, err
}

func (s *storage) DeleteSnapshot(ctx context.Context, r *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	_, err := s.handle(ctx, call{method: "delete", id: r.SnapshotId, secrets: r.Secrets})
	return &csi.DeleteSnapshotResponse{}, err
}

func (s *storage) GetSnapshot(ctx context.Context, r *csi.GetSnapshotRequest) (*csi.GetSnapshotResponse, error) {
	g, err := s.handle(ctx, call{method: "get", id: r.SnapshotId, secrets: r.Secrets})
	return &csi.GetSnapshotResponse{Snapshot: first(g)}, err
}

func (s *storage) ListSnapshots(ctx context.Context, r *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	g, err := s.handle(ctx, call{method: "list", id: r.SnapshotId, secrets: r.Secrets})
	reply := &csi.ListSnapshotsResponse{}
	for _, m := range g.GetSnapshots() {
		reply.Entries = append(reply.Entries, &csi.ListSnapshotsResponse_Entry{Snapshot: m})
	}
	return reply, err
}

func (s *storage) CreateGroupSnapshot(ctx context.Context, r *csi.CreateVolumeGroupSnapshotRequest) (*csi.CreateVolumeGroupSnapshotResponse, error) {
	g, err := s.handle(ctx, call{method: "create", name: r.Name, volumes: r.SourceVolumeIds, parameters: r.Parameters, secrets: r.Secrets})
	return &csi.CreateVolumeGroupSnapshotResponse{GroupSnapshot: g}, err
}

func (s *storage) DeleteGroupSnapshot(ctx context.Context, r *csi.DeleteVolumeGroupSnapshotRequest) (*csi.DeleteVolumeGroupSnapshotResponse, error) {
	_, err := s.handle(ctx, call{method: "delete", id: r.GroupSnapshotId, members: r.SnapshotIds, secrets: r.Secrets})
	return &csi.DeleteVolumeGroupSnapshotResponse{}, err
}

func (s *storage) GetGroupSnapshot(ctx context.Context, r *csi.GetVolumeGroupSnapshotRequest) (*csi.GetVolumeGroupSnapshotResponse, error) {
	g, err := s.handle(ctx, call{method: "get", id: r.GroupSnapshotId, members: r.SnapshotIds, secrets: r.Secrets})
	return &csi.GetVolumeGroupSnapshotResponse{GroupSnapshot: g}, err
}

// classified is an error as csiclient returns it.
type classified struct {
	error
	outcome volume.Outcome
}

func (e classified) Outcome() volume.Outcome { return e.outcome }
func (e classified) Unwrap() error           { return e.error }

func failure(code codes.Code) error { return status.Error(code, "the array says "+code.String()) }

// always fails each call of a method without an effect.
func always(method string, code codes.Code) fault {
	return func(_ context.Context, c call, serve func() error) error {
		if c.method == method {
			return failure(code)
		}
		return serve()
	}
}

// afterEffect fails each create after it has made the snapshot.
func afterEffect(code codes.Code) fault {
	return func(_ context.Context, c call, serve func() error) error {
		if err := serve(); err != nil || c.method != "create" {
			return err
		}
		return failure(code)
	}
}

// hang makes the snapshot, and does not answer.
func hang(ctx context.Context, _ call, serve func() error) error {
	_ = serve()
	<-ctx.Done()
	return status.FromContextError(ctx.Err()).Err()
}

// slow answers after a second.
func slow(_ context.Context, _ call, serve func() error) error {
	time.Sleep(time.Second)
	return serve()
}

// inTurn gives each call the next fault, and the last one to all the rest. A nil fault serves the call.
func inTurn(faults ...fault) fault {
	var calls atomic.Int64
	return func(ctx context.Context, c call, serve func() error) error {
		if next := faults[min(int(calls.Add(1)), len(faults))-1]; next != nil {
			return next(ctx, c, serve)
		}
		return serve()
	}
}
