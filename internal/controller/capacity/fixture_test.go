package capacity

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/types/known/wrapperspb"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/informers"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMain(m *testing.M) {
	// The second handler sleeps relative to the last error, which may be years ahead in another synctest
	// bubble.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
	goleak.VerifyTestMain(m)
}

const (
	driverName = "sim.example.com"
	namespace  = "storage"
)

func at(labels string) topology.Segment {
	m := map[string]string{}
	for p := range strings.SplitSeq(labels, ",") {
		k, v, _ := strings.Cut(p, "=")
		m[k] = v
	}
	return topology.SegmentOf(m)
}

type fakeSegments struct {
	mu       sync.Mutex
	segments []topology.Segment
	err      error
	notify   map[int]func()
	next     int
}

func (p *fakeSegments) Segments() ([]topology.Segment, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.segments), p.err
}

func (p *fakeSegments) HasSynced() bool { return true }

func (p *fakeSegments) Subscribe(changed func()) (func(), error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	id := p.next
	p.next++
	if p.notify == nil {
		p.notify = map[int]func(){}
	}
	p.notify[id] = changed
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.notify, id)
	}, nil
}

func (p *fakeSegments) set(err error, labels ...string) {
	p.mu.Lock()
	p.segments, p.err = nil, err
	for _, l := range labels {
		p.segments = append(p.segments, at(l))
	}
	notify := slices.Collect(maps.Values(p.notify))
	p.mu.Unlock()
	for _, f := range notify {
		f()
	}
}

// fakeDriver answers GetCapacity.
type fakeDriver struct {
	t  *testing.T
	mu sync.Mutex
	// available is keyed by "segment" or "segment class".
	available map[string]int64
	largest   map[string]int64
	// answer, if set, overrides the maps.
	answer func(ctx context.Context, segment, class string, n int) (*csi.GetCapacityResponse, error)

	calls    map[string]int
	times    map[string][]time.Time
	inFlight map[string]bool
	most     int
	last     *csi.GetCapacityRequest
}

func (d *fakeDriver) GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	segment := topology.SegmentOf(req.GetAccessibleTopology().GetSegments()).String()
	class := req.GetParameters()["name"]
	key := strings.TrimSpace(segment + " " + class)
	d.mu.Lock()
	if d.inFlight[key] {
		d.t.Errorf("two calls at once for %s", key)
	}
	d.inFlight[key] = true
	d.most = max(d.most, len(d.inFlight))
	d.calls[key]++
	d.times[key] = append(d.times[key], time.Now())
	d.last = req
	n, answer := d.calls[key], d.answer
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		delete(d.inFlight, key)
	}()
	if answer != nil {
		return answer(ctx, segment, class, n)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	bytes, ok := d.available[key]
	if !ok {
		bytes = d.available[segment]
	}
	resp := &csi.GetCapacityResponse{AvailableCapacity: bytes}
	if size, ok := d.largest[segment]; ok {
		resp.MaximumVolumeSize = wrapperspb.Int64(size)
	}
	return resp, nil
}

func (d *fakeDriver) set(f func(*fakeDriver)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f(d)
}

func (d *fakeDriver) called(key string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.calls[key]
}

func (d *fakeDriver) totalCalls() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := 0
	for _, c := range d.calls {
		n += c
	}
	return n
}

// fixture runs controllers against a fake API server.
type fixture struct {
	t        *testing.T
	api      *fakeapi.Server
	driver   *fakeDriver
	segments *fakeSegments
	registry metrics.KubeRegistry
	tune     func(*Config)

	mu      sync.Mutex
	reports []string

	c    *Controller
	stop func()
}

// bubble runs a test with a fixture in a synctest bubble.
func bubble(t *testing.T, f func(r *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{
			t: t, api: fakeapi.New(), segments: &fakeSegments{}, registry: metrics.NewKubeRegistry(), tune: func(*Config) {},
			driver: &fakeDriver{t: t, available: map[string]int64{}, largest: map[string]int64{}, calls: map[string]int{}, times: map[string][]time.Time{}, inFlight: map[string]bool{}},
			stop:   func() {},
		}
		r.setFault(nil)
		defer func() { r.stop() }()
		f(r)
	})
}

func (r *fixture) class(name string, change func(*storagev1.StorageClass)) {
	late := storagev1.VolumeBindingWaitForFirstConsumer
	class := &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("class-" + name)}, Provisioner: driverName,
		VolumeBindingMode: &late, Parameters: map[string]string{"name": name},
	}
	if change != nil {
		change(class)
	}
	r.api.Add(class)
}

func (r *fixture) deleteClass(name string) { fakeapi.Delete[storagev1.StorageClass](r.api, "", name) }

func (r *fixture) config() (Config, informers.SharedInformerFactory) {
	factory := fakeapi.NewInformers(r.api)
	cfg := Config{
		DriverName: driverName, ManagedBy: ManagedByCentral, Namespace: namespace, Driver: r.driver, Segments: r.segments,
		Client: r.api, Classes: factory.Storage().V1().StorageClasses(), Registry: r.registry,
		Report: func(err error) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.reports = append(r.reports, fmt.Sprint(err))
		},
	}
	r.tune(&cfg)
	return cfg, factory
}

func (r *fixture) reported() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.reports)
}

// start runs a controller for a second.
func (r *fixture) start() {
	r.t.Helper()
	cfg, factory := r.config()
	c, err := New(cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	factory.Start(ctx.Done())
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx) }()
	r.c = c
	r.stop = func() {
		cancel()
		if err := <-ended; err != nil {
			r.t.Error(err)
		}
		factory.Shutdown()
		r.stop = func() {}
	}
	r.advance(time.Second)
}

// restart simulates a new process.
func (r *fixture) restart() {
	r.stop()
	r.registry = metrics.NewKubeRegistry()
	r.mu.Lock()
	r.reports = nil // of the process that has ended
	r.mu.Unlock()
	r.start()
}

// advance moves the clock and waits for all work that is due.
func (r *fixture) advance(d time.Duration) {
	synctest.Sleep(d)
}

func (r *fixture) expect(want ...string) {
	r.t.Helper()
	slices.Sort(want)
	if got := r.published(); !slices.Equal(got, want) {
		r.t.Errorf("the objects have\n%s, want\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// metric reads a number, with its labels as "name{label=value}".
func (r *fixture) metric(name string) float64 {
	r.t.Helper()
	families, err := r.registry.Gather()
	if err != nil {
		r.t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			id := f.GetName()
			var labels []string
			for _, l := range m.GetLabel() {
				labels = append(labels, l.GetName()+"="+l.GetValue())
			}
			if len(labels) > 0 {
				id += "{" + strings.Join(labels, ",") + "}"
			}
			if id == name {
				return m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	return 0
}

func (r *fixture) expectMetric(name string, want float64) {
	r.t.Helper()
	if got := r.metric(name); got != want {
		r.t.Errorf("%s is %v, want %v", name, got, want)
	}
}

var errDriver = errors.New("the array is on fire")

func forbidden() error {
	return apierrors.NewForbidden(capacities, "", errors.New("RBAC"))
}

func conflict(name string) error {
	return apierrors.NewConflict(capacities, name, errors.New("the object has been modified"))
}

// published returns the objects as "segment class bytes[/largest]", sorted.
func (r *fixture) published() []string {
	var out []string
	for _, obj := range r.objects() {
		line := fmt.Sprintf("%s %s %d", itemOf(obj).segment, obj.StorageClassName, obj.Capacity.Value())
		if obj.MaximumVolumeSize != nil {
			line += fmt.Sprintf("/%d", obj.MaximumVolumeSize.Value())
		}
		out = append(out, strings.TrimSpace(line))
	}
	slices.Sort(out)
	return out
}

func object(segment, class, driver, managedBy string) *storagev1.CSIStorageCapacity {
	return &storagev1.CSIStorageCapacity{
		ObjectMeta:       metav1.ObjectMeta{GenerateName: "csisc-", Namespace: namespace, Labels: map[string]string{LabelDriver: driver, LabelManagedBy: managedBy}},
		StorageClassName: class, NodeTopology: at(segment).NodeSelector(), Capacity: quantity(1),
	}
}

func zone(value string) *v1.VolumeNodeAffinity {
	return topology.NodeAffinity([]*csi.Topology{{Segments: map[string]string{"zone": value}}})
}

func refuse(err error, verbs ...string) func(string) (before, after error) {
	return func(verb string) (before, after error) {
		if slices.Contains(verbs, verb) {
			return err, nil
		}
		return nil, nil
	}
}

func (r *fixture) expectReports(want ...string) {
	r.t.Helper()
	got := r.reported()
	if len(got) != len(want) {
		r.t.Fatalf("reported %q, want %q", got, want)
	}
	for i := range want {
		if !strings.Contains(got[i], want[i]) {
			r.t.Errorf("report %d is %q, want one that contains %q", i, got[i], want[i])
		}
	}
}

var capacities = storagev1.Resource("csistoragecapacities")

// setFault fails requests for CSIStorageCapacity objects. Unsafe writes always fail the test.
func (r *fixture) setFault(fault func(verb string) (before, after error)) {
	r.api.SetFault(func(action clienttesting.Action) (before, after error) {
		if !safe(action) {
			r.t.Errorf("unsafe request: %+v", action)
		}
		if fault == nil || action.GetResource().GroupResource() != capacities {
			return nil, nil
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		if before, after = fault(action.GetVerb()); action.GetVerb() == "list" {
			return before, nil
		}
		return before, after
	})
}

// safe requires a generated name and a valid size of a create, and both preconditions of other writes.
func safe(action clienttesting.Action) bool {
	switch a := action.(type) {
	case clienttesting.CreateActionImpl:
		obj := a.Object.(*storagev1.CSIStorageCapacity)
		return obj.Name == "" && obj.UID == "" && obj.Capacity != nil && obj.Capacity.Sign() >= 0
	case clienttesting.PatchActionImpl:
		var patch metav1.PartialObjectMetadata
		return json.Unmarshal(a.Patch, &patch) == nil && patch.UID != "" && patch.ResourceVersion != ""
	case clienttesting.DeleteActionImpl:
		p := a.DeleteOptions.Preconditions
		return p != nil && p.UID != nil && p.ResourceVersion != nil
	}
	return true
}

// count returns the number of requests with these verbs, including failed ones.
func (r *fixture) count(verbs ...string) int {
	return len(slices.DeleteFunc(r.api.Actions(), func(a clienttesting.Action) bool { return !slices.Contains(verbs, a.GetVerb()) }))
}

func (r *fixture) writes() int { return r.count("create", "patch", "delete") }

func (r *fixture) objects() []*storagev1.CSIStorageCapacity {
	return fakeapi.List[storagev1.CSIStorageCapacity](r.api)
}

func (r *fixture) add(obj *storagev1.CSIStorageCapacity) *storagev1.CSIStorageCapacity {
	obj.CreationTimestamp = cmp.Or(obj.CreationTimestamp, metav1.Now())
	r.api.Add(obj)
	return obj
}

// withItems is bubble with class c and these segments.
func withItems(t *testing.T, segments string, f func(r *fixture)) {
	t.Helper()
	bubble(t, func(r *fixture) {
		r.segments.set(nil, strings.Fields(segments)...)
		r.class("c", nil)
		f(r)
	})
}
