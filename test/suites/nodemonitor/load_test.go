//go:build integration

package nodemonitor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/fusefs"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/gate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/mounts"
)

const (
	// latency is the delay of the slow storage, which backs the first slowVolumes volumes.
	latency     = 10 * time.Second
	slowVolumes = 2
	// startsWithin is how long after starting a monitor keeps checking whether its node is held.
	startsWithin = 150 * time.Second
)

// ext4 and XFS volumes on loop devices, some of them slow, receive constant synced writes. A monitor with
// default settings reports nothing until the slow storage really fails.
func TestLoadRaisesNoAlarm(t *testing.T) {
	world := start(t, rig.Config{Nodes: 1})
	node, top := world.Nodes[0], t.TempDir()
	slow := newStorage(t, filepath.Join(top, "slow"))
	var files []string
	for i := range *volumes {
		dir := top
		if i < slowVolumes {
			dir = slow.path
		}
		files = append(files, newVolume(t, top, dir, i))
	}
	rig.Must(t, node.Monitor.Stop(time.Minute))
	began := time.Now()
	rig.Must(t, node.StartMonitor(t.Context(), "--kubelet-dir="+top, "--http-endpoint=127.0.0.1:0"))
	// The monitor may report once before it has found the disks.
	first := awaitReport(t, world, func(r volume.NodeReport) bool { return r.Time.After(began) && len(r.Disks) == *volumes })

	measure(t, fmt.Sprintf("the monitor of %d volumes", *volumes), node.Monitor.Pid(), func() {
		ctx, cancel := context.WithTimeout(t.Context(), *load)
		defer cancel()
		var g errgroup.Group
		g.Go(func() error { return slow.delay(ctx) })
		for _, file := range files {
			g.Go(func() error { return write(ctx, file) })
		}
		rig.Must(t, g.Wait())
	})
	if last, err := node.Report(t.Context()); err != nil || !last.Time.Equal(&first.Time) || len(last.Volumes) > 0 {
		t.Errorf("the monitor has reported %+v under load: %v", last, err)
	}
	requests, err := world.Requests()
	rig.Must(t, err)
	if len(requests) == 0 {
		t.Fatal("the audit log has no request of the monitor")
	}
	if last := requests[len(requests)-1]; last.Begun.After(first.Time.Add(startsWithin)) {
		t.Errorf("a request while all is well: %+v", last)
	} else {
		t.Logf("no request to the API server for %v", time.Since(last.Begun).Round(time.Second))
	}

	rig.Must(t, slow.gate.Break(t.Context()))
	defer slow.gate.Mend()
	awaitReport(t, world, func(r volume.NodeReport) bool {
		return len(r.Volumes) == 1 && r.Volumes[0].Condition != nil && len(r.Volumes[0].Handles) == slowVolumes
	})
}

func awaitReport(t *testing.T, world *rig.Rig, condition func(volume.NodeReport) bool) (report volume.NodeReport) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	rig.Must(t, world.Await(ctx, "the monitor reports", func() bool {
		var err error
		report, err = world.Nodes[0].Report(ctx)
		return err == nil && condition(report)
	}))
	return report
}

// write syncs a page every other second or so, as a database's log does. A child process waits
// for the disk: if this one were killed in a sync, it would wait for its own FUSE mount for ever.
func write(ctx context.Context, file string) error {
	dd := exec.Command("dd", "bs=4096", "oflag=dsync", "of="+file)
	pages, err := dd.StdinPipe()
	if err != nil {
		return err
	}
	if err := dd.Start(); err != nil {
		return err
	}
	for ctx.Err() == nil && err == nil {
		_, err = pages.Write(make([]byte, 4096))
		<-time.After(wait.Jitter(time.Second, 2))
	}
	return errors.Join(err, pages.Close(), dd.Wait())
}

// newVolume mounts a volume as the kubelet would, with its image in dir, and names a file on it.
func newVolume(t *testing.T, kubeletDir, dir string, i int) string {
	t.Helper()
	name, fsType := fmt.Sprintf("pv-%d", i), []string{"ext4", "xfs"}[i%2]
	image, place := filepath.Join(dir, name), filepath.Join(kubeletDir, "pods", name, "volumes/kubernetes.io~csi", name)
	path := filepath.Join(place, "mount")
	rig.Must(t, os.MkdirAll(path, 0o755))
	rig.Must(t, os.WriteFile(filepath.Join(place, "vol_data.json"), fmt.Appendf(nil, `{"driverName":%q,"volumeHandle":%q}`, rig.Driver, name), 0o600))
	for _, command := range [][]string{{"truncate", "--size=300M", image}, {"mkfs." + fsType, "-q", image}, {"mount", "-o", "loop", image, path}} {
		if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", command, err, out)
		}
	}
	t.Cleanup(func() { rig.Must(t, mounts.Detach(path)) })
	return filepath.Join(path, "log")
}

// storage is a FUSE mount of the simulated driver.
type storage struct {
	path string
	gate *gate.Gate
}

func newStorage(t *testing.T, path string) storage {
	t.Helper()
	rig.Must(t, os.Mkdir(path, 0o755))
	g, err := gate.Open(path + ".gate")
	rig.Must(t, err)
	g.Admit(1)
	served, err := gate.Open(path + ".gate")
	rig.Must(t, err)
	mount, err := fusefs.New(fusefs.Config{Dir: t.TempDir(), MountPoint: path, Source: "slow", Gate: served, Generation: 1})
	rig.Must(t, err)
	t.Cleanup(func() {
		rig.Must(t, mounts.Abort(path))
		<-mount.Done()
		rig.Must(t, g.Close())
	})
	return storage{path, g}
}

// delay repeatedly blocks all I/O for latency by taking the gate's lock.
func (s storage) delay(ctx context.Context) error {
	for ctx.Err() == nil {
		lock, err := os.Open(s.path + ".gate")
		if err != nil {
			return err
		}
		if err = unix.Flock(int(lock.Fd()), unix.LOCK_EX); err == nil {
			<-time.After(latency)
		}
		if err := errors.Join(err, lock.Close()); err != nil {
			return err
		}
		<-time.After(2 * time.Second) // for all that has queued up, also on a busy machine
	}
	return nil
}
