package nodemonitor

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"
	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	driver = "csi.example.com"
	// repeated is how long after a first failure a second one is reported.
	repeated = 3 * tick
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	offlineDevice = failing(ReasonDeviceOffline, "the block device is offline")
	queuedIO      = failing(ReasonNotResponding, "the block device is waiting for its storage")
	readOnly      = damaged(ReasonReadOnly, "the filesystem has become read-only after an error")
)

func failingReport(c *volume.Condition, handles ...volume.Handle) volume.VolumeReport {
	return volume.VolumeReport{Handles: handles, Condition: c}
}

func recoveredReport(handles ...volume.Handle) volume.VolumeReport {
	return volume.VolumeReport{Handles: handles}
}

func manyHandles() (handles []volume.Handle) {
	for i := range 300 {
		handles = append(handles, volume.Handle(fmt.Sprintf("vol-%03d", i)))
	}
	return handles
}

// fakeHost returns the results that the test has set.
type fakeHost struct {
	addresses atomic.Pointer[volume.NodeNetwork]

	mu      sync.Mutex
	results map[volume.Handle]*volume.Condition
	// hanging checks return when the channel is closed.
	hanging map[volume.Handle]chan struct{}
	checks  map[volume.Handle]int
	// latency is that of each of three probes.
	latency time.Duration
	// once has the volumes that fail only their next check.
	once    map[volume.Handle]bool
	remains map[volume.Handle]bool
	unsent  map[volume.Handle]string
	// mounts are the IDs of the mounts, and finds how often they were listed.
	mounts  map[volume.Handle]int
	finds   int
	fsTypes map[volume.Handle]string
	err     error
}

func (m *fakeHost) volumes() (map[volume.Handle][]target, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.finds++
	found := map[volume.Handle][]target{}
	for handle := range m.results {
		found[handle] = []target{{path: "/" + string(handle), mount: &mountinfo.Info{ID: m.mounts[handle], FSType: m.fsTypes[handle]}}}
	}
	return found, m.err
}

func (m *fakeHost) check(_ context.Context, handle volume.Handle, _ []target, responded func()) *volume.Condition {
	m.mu.Lock()
	m.checks[handle]++
	hanging, latency := m.hanging[handle], m.latency
	m.mu.Unlock()
	for range 3 {
		time.Sleep(latency)
		responded()
	}
	if hanging != nil {
		<-hanging
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.once[handle] {
		delete(m.once, handle)
		return offlineDevice
	}
	return m.results[handle]
}

func (m *fakeHost) leftover(handle volume.Handle, _ string) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.remains[handle] {
		return "it is mounted", m.err
	}
	return "", m.err
}

func (m *fakeHost) addUnsentData(leftovers map[volume.Handle]string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.Copy(leftovers, m.unsent)
	return nil
}

func (m *fakeHost) network() (*volume.NodeNetwork, error) { return m.addresses.Load(), nil }

func (m *fakeHost) checkKubeletDir() error { return nil }

func (m *fakeHost) staged(handle volume.Handle) bool {
	why, _ := m.leftover(handle, "")
	return why != ""
}

func (m *fakeHost) set(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

// fixture is a Monitor on a fakeHost, in a synctest bubble.
type fixture struct {
	*fakeHost
	t       *testing.T
	client  *fakeapi.Server
	monitor *Monitor
	drivers volume.Drivers
	stop    func()
	log     ktesting.Buffer
}

func run(t *testing.T, handles []volume.Handle, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		s := &fixture{t: t, drivers: volume.OneDriver(driver), fakeHost: &fakeHost{
			results: map[volume.Handle]*volume.Condition{}, hanging: map[volume.Handle]chan struct{}{},
			checks: map[volume.Handle]int{}, once: map[volume.Handle]bool{}, remains: map[volume.Handle]bool{}, mounts: map[volume.Handle]int{},
		}}
		for _, handle := range handles {
			s.results[handle] = nil
		}
		s.client = fakeapi.New(
			&storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: "n1", Annotations: map[string]string{"keep": "me"}}},
			&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})
		s.start()
		defer func() { s.stop() }()
		synctest.Wait()
		test(s)
	})
}

// start runs a new Monitor.
func (s *fixture) start() {
	t := s.t
	cfg := Config{Drivers: s.drivers, NodeName: "n1", Client: s.client}
	if err := cfg.complete(); err != nil {
		t.Fatal(err)
	}
	var err error
	if s.monitor, err = newMonitor(cfg, s.fakeHost); err != nil {
		t.Fatal(err)
	}
	logger := ktesting.NewLogger(ktesting.NopTL{}, ktesting.NewConfig(ktesting.BufferLogs(true)))
	s.log = logger.GetSink().(ktesting.Underlier).GetBuffer()
	ctx, cancel := context.WithCancel(klog.NewContext(t.Context(), logger))
	done := make(chan error, 1)
	go func() { done <- s.monitor.Run(ctx) }()
	s.stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

func (s *fixture) sleep(d time.Duration) {
	synctest.Sleep(d)
}

// report reads the report from the CSINode.
func (s *fixture) report() volume.NodeReport {
	s.t.Helper()
	annotations := fakeapi.Get[storagev1.CSINode](s.client, "", "n1").Annotations
	if annotations["keep"] != "me" {
		s.t.Errorf("another annotation was changed: %v", annotations)
	}
	report, err := volume.ParseNodeReport(annotations[volume.NodeReportKey(s.drivers.Name())])
	if err != nil {
		s.t.Fatal(err)
	}
	return report
}

func (s *fixture) wantVolumes(when string, want ...volume.VolumeReport) {
	s.t.Helper()
	if diff := cmp.Diff(want, s.report().Volumes); diff != "" {
		s.t.Errorf("%s the report differs (-want +got):\n%s", when, diff)
	}
}

// wantLog checks that the log has one line for each text, in this order.
func (s *fixture) wantLog(texts ...string) {
	s.t.Helper()
	lines := slices.Collect(strings.Lines(s.log.String()))
	if !slices.EqualFunc(lines, texts, strings.Contains) {
		s.t.Errorf("the log is\n%swant lines with %q", s.log, texts)
	}
}

// hold holds the node for volumes.
func (s *fixture) hold(record volume.HoldRecord) {
	value, err := record.Encode()
	if err != nil {
		s.t.Fatal(err)
	}
	fakeapi.Edit(s.client, "", "n1", func(node *v1.Node) { node.Annotations = map[string]string{volume.HoldKey(s.drivers.Name()): value} })
}
