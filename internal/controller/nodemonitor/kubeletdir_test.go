package nodemonitor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// On k0s, /var/lib/kubelet exists and is not the kubelet's --root-dir.
func TestAWrongKubeletDirIsNeverClean(t *testing.T) {
	const token = "40 35 0:60 / /var/lib/k0s/kubelet/pods/own/volumes/kubernetes.io~projected/token rw - tmpfs tmpfs rw"
	for name, tc := range map[string]struct {
		podUID, dir, hostMount, ownRoot, want string
	}{
		"without a pod":             {dir: "device-plugins", hostMount: token, want: "to /var/lib/k0s/kubelet"},
		"an earlier kubelet's pods": {podUID: "own", dir: "pods/other", hostMount: token, want: "to /var/lib/k0s/kubelet"},
		"without hostPID":           {podUID: "own", dir: "pods", ownRoot: "/lib/k0s/kubelet/pods/own/etc-hosts", want: "which ends in /lib/k0s/kubelet"},
		"without any hint":          {podUID: "own", dir: "pods", want: "to the kubelet's --root-dir"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			if tc.hostMount != "" {
				m.lay("proc/1/mountinfo = " + tc.hostMount)
			}
			m.mounts = func() ([]*mountinfo.Info, error) { return []*mountinfo.Info{{Root: tc.ownRoot}}, nil }
			m.podUID, m.kubeletDir = tc.podUID, t.TempDir()
			m.lay(tc.dir + "/")
			m.wantLeft("in a wrong directory", tc.want)
			if !m.staged(handle) {
				t.Error("the volume counts as unstaged")
			}
			m.lay("pods/own/")
			m.wantLeft("in the right directory", "")
		})
	}
}

func TestAWrongKubeletDirIsNotReady(t *testing.T) {
	dir := t.TempDir()
	monitor, err := New(Config{DriverName: driver, NodeName: "n1", Client: fakeapi.New(), KubeletDir: dir, PodUID: "own"})
	if err != nil {
		t.Fatal(err)
	}
	monitor.reports.err = nil // as after a report
	if err := monitor.Ready(); err == nil || !strings.Contains(err.Error(), "set --kubelet-dir") {
		t.Errorf("in a wrong directory, Ready returns %v", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "pods/own"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := monitor.Ready(); err != nil {
		t.Errorf("in the right directory, Ready returns %v", err)
	}
}

// The container runtime follows the link, so only the mount tables of other processes have its target.
func TestAMountBehindALinkToTheKubeletDirIsALeftover(t *testing.T) {
	for _, target := range []string{"/var/snap/microk8s/common/var/lib/kubelet", "/data/kubelet"} {
		m := newMachine(t)
		m.podUID = "own"
		m.unmount()
		m.restart()
		m.lay("pods/own/", "proc/1/mountinfo = 40 35 0:60 / "+target+"/pods/own/volumes/kubernetes.io~projected/token rw - tmpfs tmpfs rw")
		for _, path := range []string{m.path, m.stagingDir(handle) + "/globalmount", "/" + blockVolumes + "/publish/pv-1/uid-1"} {
			for dir, want := range map[string]string{target: "process 7", "/rootfs" + target: "process 7", "/second/kubelet": ""} {
				at := dir + strings.TrimPrefix(path, m.kubeletDir)
				m.lay("proc/7/mountinfo = 36 35 8:0 / " + at + " rw - ext4 /dev/sda rw")
				m.wantLeft("with a mount at "+at, want)
			}
		}
	}
}

// Outside a container, the monitor meets the link itself.
func TestVolumesAreFoundBehindALinkToTheKubeletDir(t *testing.T) {
	m := newMachine(t)
	m.mount("0:50", "nfs", "server:/a")
	link := filepath.Join(t.TempDir(), "kubelet")
	m.must(os.Symlink(m.kubeletDir, link))
	monitor, err := New(Config{DriverName: driver, NodeName: "n1", Client: fakeapi.New(), KubeletDir: link, PodUID: "uid-1"})
	m.must(err)
	linked, _ := monitor.host.(*host)
	linked.mounts, linked.sys, linked.proc = m.mounts, m.sys, m.proc
	m.must(linked.checkKubeletDir())
	if found, err := linked.volumes(); err != nil || len(found[handle]) != 1 {
		t.Errorf("found %v, %v; want one target of %s", found, err, handle)
	}
}
