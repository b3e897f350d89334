package nodemonitor

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-logr/logr"
	"github.com/moby/sys/mountinfo"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// fullMachine has a pod for each volume, and counts the checks that pass.
type fullMachine struct {
	*machine
	passed atomic.Int64
}

// newFullMachine has volumes on disks and on NFS. Some of them are read-only, and some pods also have a volume of another
// driver.
func newFullMachine(b *testing.B, volumes int) *fullMachine {
	m := &fullMachine{machine: newMachine(b)}

	var table strings.Builder
	for i := range volumes {
		filesystem := m.addFilesystem(i)
		table.WriteString(m.addVolume(i, driver, filesystem))
		if i%5 == 0 {
			table.WriteString(m.addVolume(i, "other.example.com", fmt.Sprintf("0:%d / PATH rw - tmpfs tmpfs rw\n", volumes+i)))
		}
		m.addContainer(i, filesystem)
	}

	m.mounts = func() ([]*mountinfo.Info, error) {
		return mountinfo.GetMountsFromReader(strings.NewReader(table.String()), nil)
	}
	return m
}

// addFilesystem returns a line of a mount table, without the IDs, and with PATH for the mount point.
func (m *fullMachine) addFilesystem(i int) string {
	if i%4 == 0 {
		return fmt.Sprintf("0:%d / PATH %s - nfs4 filer:/export/%d rw\n", i, []string{"rw", "ro"}[i/4%2], i)
	}

	device := fmt.Sprint("sd", i)
	m.lay(disk(device, "running")...)
	m.lay(fmt.Sprintf("sys/dev/block/8:%d -> ../../devices/%s", i, device), "sys/fs/ext4/"+device+"/errors_count = 0")
	return fmt.Sprintf("8:%d / PATH rw - ext4 /dev/%s rw\n", i, device)
}

// addVolume stages a filesystem and publishes it for a pod. It returns both lines of the mount table.
func (m *fullMachine) addVolume(pod int, driver, filesystem string) string {
	name := fmt.Sprint("pv-", pod, "-", driver)
	dir := fmt.Sprintf("pods/uid-%d/volumes/kubernetes.io~csi/%s/", pod, name)
	m.lay(dir+"mount/", fmt.Sprintf(`%s%s = {"driverName": %q, "volumeHandle": %q}`, dir, volumeDataFile, driver, name))

	staging := filepath.Join(m.stagingDir(volume.Handle(name)), "globalmount")
	return mountAt(staging, filesystem) + mountAt(filepath.Join(m.kubeletDir, dir, "mount"), filesystem)
}

func (m *fullMachine) addContainer(pod int, filesystem string) {
	table := mountAt("/data", filesystem)
	for _, path := range []string{"/", "/proc", "/sys", "/dev", "/dev/pts", "/dev/shm", "/run/secrets"} {
		table += mountAt(path, "0:99999 / PATH rw - tmpfs tmpfs rw\n")
	}
	table += fmt.Sprintf("36 35 253:0 /var/lib/kubelet/pods/uid-%d/containers/main/0 /dev/termination-log rw - xfs /dev/root rw", pod)

	process := fmt.Sprint("proc/", 1000+pod)
	m.lay(fmt.Sprintf("%s/ns/mnt -> mnt:[%d]", process, pod), process+"/mountinfo = "+table)
}

func mountAt(path, filesystem string) string {
	return "36 35 " + strings.Replace(filesystem, "PATH", path, 1)
}

func (m *fullMachine) check(ctx context.Context, handle volume.Handle, targets []target, responded func()) *volume.Condition {
	condition := m.host.check(ctx, handle, targets, responded)
	if condition == nil {
		m.passed.Add(1)
	}
	return condition
}

// network keeps the interfaces of the machine that runs the benchmark out of it.
func (m *fullMachine) network() (*volume.NodeNetwork, error) { return &volume.NodeNetwork{}, nil }

// manualClock ticks only on request. A tick is taken only once the monitor has done all that was due.
type manualClock struct {
	*clocktesting.FakeClock
	ticks manualTicker
}

func (c manualClock) NewTicker(time.Duration) clock.Ticker { return c.ticks }

func (c manualClock) tick() { c.ticks <- c.Now() }

type manualTicker chan time.Time

func (t manualTicker) C() <-chan time.Time { return t }

func (manualTicker) Stop() {}

// startMonitor returns once a new monitor has checked each volume.
func (m *fullMachine) startMonitor() (_ manualClock, stop func()) {
	clk := manualClock{clocktesting.NewFakeClock(time.Now()), make(manualTicker)}
	node := metav1.ObjectMeta{Name: "n1"}
	cfg := Config{DriverName: driver, NodeName: node.Name, Client: fakeapi.New(&storagev1.CSINode{ObjectMeta: node}, &v1.Node{ObjectMeta: node}), Clock: clk}
	m.must(cfg.complete())

	m.restart()
	monitor, err := newMonitor(cfg, m)
	m.must(err)

	ctx, cancel := context.WithCancel(klog.NewContext(m.t.Context(), logr.Discard()))
	var running sync.WaitGroup
	running.Go(func() {
		if err := monitor.Run(ctx); err != nil {
			m.t.Error(err)
		}
	})

	clk.tick()
	return clk, func() {
		cancel()
		running.Wait()
	}
}

func (m *fullMachine) wantPassed(volumes int) {
	if passed := m.passed.Swap(0); passed != int64(volumes) {
		m.t.Fatalf("%d checks have passed for %d volumes", passed, volumes)
	}
}

// BenchmarkGrowth finds and checks all volumes of a node. They are ordinary directories, so no device is read.
func BenchmarkGrowth(b *testing.B) {
	// Only the first round searches the containers for earlier mounts.
	growth.Compare(b, "the first round", 110, func(volumes int) func() {
		m := newFullMachine(b, volumes)
		return func() {
			_, stop := m.startMonitor()
			stop()
			m.wantPassed(volumes)
		}
	})

	growth.Compare(b, "the first round over nfs: volumes", 110, func(shares int) func() {
		m := newMachineOfShares(b, shares, addShareOfKubelet)
		return func() {
			m.restart()
			m.checkAll()
			m.wantPassed(shares)
		}
	})

	growth.Compare(b, "a later round", 110, func(volumes int) func() {
		m := newFullMachine(b, volumes)
		clk, stop := m.startMonitor()
		b.Cleanup(stop)
		m.wantPassed(volumes)

		return func() {
			clk.Step(DefaultInterval)
			clk.tick() // begins the round
			clk.tick() // waits for its end
			m.wantPassed(volumes)
		}
	})
}
