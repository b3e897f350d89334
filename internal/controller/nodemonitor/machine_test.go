package nodemonitor

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const handle = volume.Handle("vol/1")

// machine is a host whose kubelet has one volume. Its /sys, /proc and /dev are ordinary directories, laid
// out as by Linux 6.1.
type machine struct {
	t testing.TB
	*host
	// path is the volume's mount point.
	path string
}

func newMachine(t testing.TB) *machine {
	t.Helper()
	top := t.TempDir()
	m := &machine{t: t, path: filepath.Join(top, "pods/uid-1/volumes/kubernetes.io~csi/pv-1/mount"), host: &host{
		drivers: volume.OneDriver(driver), kubeletDir: top, sys: filepath.Join(top, "sys"), proc: filepath.Join(top, "proc"), dev: filepath.Join(top, "dev"),
		mounts:   func() ([]*mountinfo.Info, error) { return nil, nil },
		mapTable: func(string) (string, error) { return "", fs.ErrPermission },
	}}
	data, err := json.Marshal(volumeData{DriverName: driver, VolumeHandle: string(handle), SpecVolID: "pv-1"})
	m.must(err)
	m.must(os.MkdirAll(m.path, 0o755))
	m.must(os.WriteFile(m.dataFile(), data, 0o600))
	m.lay("sys/dev/block/", "proc/self/ns/pid -> "+initialNamespace)
	return m
}

func (m *machine) dataFile() string { return filepath.Join(filepath.Dir(m.path), volumeDataFile) }

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// lay creates or replaces entries of the form "directory/", "file = content" and "link -> target".
func (m *machine) lay(entries ...string) {
	m.t.Helper()
	for _, entry := range entries {
		name, target, isLink := strings.Cut(entry, " -> ")
		name, content, isFile := strings.Cut(name, " = ")
		path := m.kubeletDir + "/" + name
		m.must(os.MkdirAll(filepath.Dir(path), 0o755))
		switch {
		case isLink:
			m.must(os.RemoveAll(path))
			m.must(os.Symlink(target, path))
		case isFile:
			m.must(os.WriteFile(path, []byte(content+"\n"), 0o600))
		}
	}
}

// mount makes the mount table show the volume, with further options of its superblock.
func (m *machine) mount(number, fsType, source string, options ...string) {
	line := fmt.Sprintf("36 35 %s / %s rw - %s %s %s\n", number, m.path, fsType, source, strings.Join(append([]string{"rw"}, options...), ","))
	m.mounts = func() ([]*mountinfo.Info, error) { return mountinfo.GetMountsFromReader(strings.NewReader(line), nil) }
}

// mountDevice mounts an ext4 from the device with the directory below /sys/devices.
func (m *machine) mountDevice(device string, options ...string) {
	m.lay("sys/devices/"+device+"/dev = 8:0", "sys/dev/block/8:0 -> ../../devices/"+device, "dev/"+filepath.Base(device)+" = ")
	m.mount("8:0", "ext4", "/dev/"+filepath.Base(device), options...)
}

// condition checks the volume.
func (m *machine) condition() volume.Condition {
	m.t.Helper()
	found, err := m.volumes()
	m.must(err)
	if len(found) != 1 || len(found[handle]) != 1 {
		m.t.Fatalf("found %v, want one target of %s", found, handle)
	}
	if c := m.check(m.t.Context(), handle, found[handle], func() {}); c != nil {
		return *c
	}
	return volume.Condition{}
}

func (m *machine) want(when, reason string) {
	m.t.Helper()
	if got := m.condition(); got.Reason != reason {
		m.t.Errorf("%s the volume is reported as %+v, want %q", when, got, reason)
	}
}

// wantLeft checks that the volume's leftover has the text, or that there is none if the text is empty.
func (m *machine) wantLeft(when, text string) {
	m.t.Helper()
	if why, err := m.leftover(handle, "pv-1"); err != nil || !strings.Contains(why, text) || text == "" && why != "" {
		m.t.Errorf("%s the leftover is %q, %v, want %q", when, why, err, text)
	}
}

// restart forgets what the monitor has seen.
func (m *machine) restart() { m.known, m.current = knownFilesystems{}, nil }
