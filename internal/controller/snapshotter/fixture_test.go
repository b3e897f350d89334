package snapshotter_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	groupv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumegroupsnapshot/v1"
	groupv1beta2 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumegroupsnapshot/v1beta2"
	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/textlogger"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/snapshotter"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	driverName = "csi.example.com"
	timeout    = 10 * time.Second
	retryMax   = 5 * time.Minute
	// moment is enough for whatever waits for nothing, and shorter than any retry.
	moment = 100 * time.Millisecond
	// lag is how far the watches of contents are behind in tests of a stale cache.
	lag = 20 * time.Second
	// maxWrites ends a hot loop, in which the bubble's clock would stand still.
	maxWrites = 500
)

func init() {
	// The second handler throttles by the real time, and would sleep for years on synctest's clock.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
	utilruntime.Must(errors.Join(snapshotv1.AddToScheme(scheme.Scheme), groupv1.AddToScheme(scheme.Scheme), groupv1beta2.AddToScheme(scheme.Scheme)))
}

// world is an API server, a storage, and at most one leader, inside a synctest bubble.
type world struct {
	t       *testing.T
	api     *fakeapi.Server
	user    dynamic.Interface
	storage *storage
	// The next start uses these.
	cfg          snapshotter.Config
	lag          time.Duration
	groupVersion string
	// crash ends the leader. Nothing that it does afterwards has an effect.
	crash func()

	mu        sync.Mutex
	intercept func(r fakeapi.Request, serve func() error) error
	writes    int
	events    []string
	// deletionsLogged counts the lines that record the deletion of a snapshot.
	deletionsLogged atomic.Int64
}

// fixture is a view of the world for one kind of content.
type fixture struct {
	*world
	kind
}

// run runs a test in a world that has the class "class" and the secret "ns/secret". The test starts the leader.
func run(t *testing.T, k kind, test func(f fixture)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, api: fakeapi.NewWithLog(), storage: newStorage(), groupVersion: "v1", crash: func() {}}
		if k.grouped {
			w.groupVersion = k.api.Version
		}
		w.api.Admit = countGenerations
		w.user = dynamic.NewForConfigOrDie((&fakeapi.Connection{Server: w.api}).Config())
		w.cfg = snapshotter.Config{
			DriverName: driverName, Driver: w.storage, Capabilities: can(true, true), SnapshotName: prefixed("snapshot"), GroupSnapshotName: prefixed("group"),
			Workers: 4, Timeout: timeout, RetryIntervalStart: time.Second, RetryIntervalMax: retryMax,
		}
		defer func() { w.crash() }()
		f := fixture{w, k}
		f.addClass("class", object{"tier": "cold"})
		f.addSecret("secret")
		test(f)
	})
}

// eachKind runs a test for single snapshots and for groups.
func eachKind(t *testing.T, test func(f fixture)) {
	for _, k := range []kind{singles, groups} {
		t.Run(k.owner, func(t *testing.T) { run(t, k, test) })
	}
}

// eachCase runs a test for each row and kind.
func eachCase[Row any](t *testing.T, rows map[string]Row, test func(f fixture, row Row)) {
	for name, row := range rows {
		t.Run(name, func(t *testing.T) { eachKind(t, func(f fixture) { test(f, row) }) })
	}
}

func can(get, list bool) func() snapshotter.Capabilities {
	return func() snapshotter.Capabilities { return snapshotter.Capabilities{Get: get, List: list} }
}

func prefixed(prefix string) func(types.UID) string {
	return func(uid types.UID) string { return prefix + "-" + string(uid) }
}

// countGenerations does what the API server does for a custom resource.
func countGenerations(old, obj fakeapi.Object) error {
	spec := func(o fakeapi.Object) any { return reflect.ValueOf(o).Elem().FieldByName("Spec").Interface() }
	if old != nil && old.GetNamespace() == "" && !reflect.DeepEqual(spec(old), spec(obj)) {
		obj.SetGeneration(old.GetGeneration() + 1)
	}
	return nil
}

// start replaces the leader, and lets the new one do what it can do at once.
func (w *world) start() {
	w.crash()
	logger := textlogger.NewLogger(textlogger.NewConfig(textlogger.Output(w)))
	ctx, cancel := context.WithCancel(klog.NewContext(w.t.Context(), logger))
	conn := (&fakeapi.Connection{
		Server:    w.api,
		Lag:       map[string]time.Duration{"volumesnapshotcontents": w.lag, "volumegroupsnapshotcontents": w.lag},
		Intercept: func(r fakeapi.Request, serve func() error) error { return w.serve(ctx, r, serve) },
	}).Config()
	cfg, version := w.cfg, w.groupVersion
	cfg.Client, cfg.Dynamic, cfg.Recorder = kubernetes.NewForConfigOrDie(conn), dynamic.NewForConfigOrDie(conn), recorder{w: w, dead: ctx.Err}
	if cfg.Node != "" {
		cfg.Dynamic = selecting{cfg.Dynamic, &sync.Map{}}
	}
	c, err := snapshotter.New(cfg)
	w.ok(err)
	var running sync.WaitGroup
	running.Go(func() { w.ok(c.Run(ctx, nil)) })
	running.Go(func() { w.ok(c.RunGroups(ctx, nil, version)) })
	w.crash = func() {
		cancel()
		running.Wait()
	}
	time.Sleep(moment)
}

func (w *world) serve(leader context.Context, r fakeapi.Request, serve func() error) error {
	w.mu.Lock()
	intercept := w.intercept
	if r.Method == "PATCH" {
		w.writes++
	}
	looping := w.writes > maxWrites
	w.mu.Unlock()
	switch {
	case looping:
		w.t.Errorf("more than %d writes", maxWrites)
		<-leader.Done()
		return leader.Err()
	case leader.Err() != nil:
		return leader.Err()
	case intercept == nil || r.Method == "WATCH":
		return serve()
	}
	return intercept(r, serve)
}

func (w *world) setIntercept(intercept func(r fakeapi.Request, serve func() error) error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.intercept = intercept
}

// failRequests fails the leader's requests with this method for this resource, until setIntercept(nil).
func (w *world) failRequests(method, resource string, err error) {
	w.setIntercept(func(r fakeapi.Request, serve func() error) error {
		if r.Method == method && r.Resource == resource {
			return err
		}
		return serve()
	})
}

// Write checks the leader's log.
func (w *world) Write(line []byte) (int, error) {
	if bytes.Contains(bytes.ToLower(line), []byte("panic")) || bytes.Contains(line, []byte(password)) {
		w.t.Errorf("logged: %s", line)
	}
	w.deletionsLogged.Add(int64(bytes.Count(line, []byte(`"Deleted snapshot"`))))
	return len(line), nil
}

type recorder struct {
	record.EventRecorder
	w    *world
	dead func() error
}

func (r recorder) Event(obj runtime.Object, eventType, reason, message string) {
	r.w.mu.Lock()
	defer r.w.mu.Unlock()
	if ref := obj.(*v1.ObjectReference); r.dead() == nil {
		r.w.events = append(r.w.events, fmt.Sprintf("%s %s %s %s: %s", ref.Kind, ref.Name, eventType, reason, message))
	}
}

// eventsWith returns the events that have all these parts.
func (w *world) eventsWith(parts ...string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.events), func(event string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(event, part) })
	})
}

func (w *world) writeCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.writes
}

func (*world) wait(d time.Duration) {
	synctest.Sleep(d)
}

func (w *world) ok(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Error(err)
	}
}

// equal compares values by their JSON, in which a literal need not have the type of the other.
func (w *world) equal(what string, got, want any) {
	w.t.Helper()
	if got, want := encode(got), encode(want); !bytes.Equal(got, want) {
		w.t.Errorf("%s: got %s, want %s; events: %q", what, got, want, w.eventsWith())
	}
}

func (w *world) between(what string, got, least, most int) {
	w.t.Helper()
	if got < least || got > most {
		w.t.Errorf("%s: got %d, want %d to %d", what, got, least, most)
	}
}

func encode(v any) []byte {
	data, err := json.Marshal(v)
	utilruntime.Must(err)
	return data
}

// wantEvent expects a warning on the content "c". reason is that of a single snapshot.
func (f fixture) wantEvent(reason string, parts ...string) {
	f.t.Helper()
	if f.grouped {
		reason = "Group" + reason
	}
	if len(f.eventsWith(append(parts, f.owner+"Content c Warning "+reason+":")...)) == 0 {
		f.t.Errorf("no event %s with %q among %q", reason, parts, f.eventsWith())
	}
}

// wantStored expects the storage to have exactly these snapshots.
func (w *world) wantStored(ids ...string) {
	w.t.Helper()
	w.equal("snapshots on the storage", w.storage.ids(), ids)
}

// wantReady expects the content "c" to be finished.
func (f fixture) wantReady() {
	f.t.Helper()
	c := f.get("c")
	f.equal("handle, readiness, error and request", []any{c.handle, c.Status.ReadyToUse, c.Status.Error.Message, c.requested}, []any{f.id("c"), true, "", false})
}

// wantGone expects that the content "c" no longer exists, and that the storage has these snapshots.
func (f fixture) wantGone(stored ...string) {
	f.t.Helper()
	f.equal("the content exists", f.get("c").exists, false)
	f.wantStored(stored...)
}

// wantKept expects that the content "c" and its snapshot still exist.
func (f fixture) wantKept() {
	f.t.Helper()
	f.equal("the content exists", f.get("c").exists, true)
	f.wantStored(f.id("c"))
}
