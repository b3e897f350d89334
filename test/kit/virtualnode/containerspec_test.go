//go:build integration

package virtualnode

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/csinode/csinodetest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func withVolume(pod *v1.Pod, source v1.VolumeSource, mounts ...v1.VolumeMount) *v1.Pod {
	name := string(rune('a' + len(pod.Spec.Volumes)))
	pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: name, VolumeSource: source})
	for _, m := range mounts {
		m.Name = name
		pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, m)
	}
	return pod
}

func hostPath(path string) v1.VolumeSource {
	return v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: path}}
}

// output runs a pod to its end, and returns what it has printed.
func (r *agentRig) output(pod *v1.Pod) string {
	r.t.Helper()
	pod.Spec.RestartPolicy = v1.RestartPolicyNever
	r.createPod(pod)
	eventually(r.t, "the pod ends", func() bool {
		phase := r.pod(pod.Name).Status.Phase
		return phase == v1.PodSucceeded || phase == v1.PodFailed
	})
	for _, p := range r.status().Pods {
		if p.Name == pod.Name {
			log, err := os.ReadFile(p.Containers[0].Log)
			must(r.t, err)
			return strings.Join(strings.Fields(string(log)), " ")
		}
	}
	return ""
}

func mountTmpfs(t *testing.T, dir string) string {
	t.Helper()
	must(t, os.MkdirAll(dir, 0o755))
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, ""))
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func TestVolumesAreAtTheirMountPaths(t *testing.T) {
	r := startAgent(t, fakeConfig(t))
	r.awaitWatches()
	data := t.TempDir()
	must(t, os.WriteFile(filepath.Join(data, "f"), []byte("one\n"), 0o644))
	pod := withVolume(scriptPod("p", `cat /vn-data/f vn-data/f /var/run/vn-test/deep/f /etc/vn-file /tmp/f
		touch /var/run/vn-test/deep/f 2>/dev/null || echo read-only
		echo two >/vn-sub/g; cat /vn-data/x/y/g; ls /etc/passwd`), hostPath(data),
		v1.VolumeMount{MountPath: "/vn-data"}, v1.VolumeMount{MountPath: "/var/run/vn-test/deep", ReadOnly: true},
		v1.VolumeMount{MountPath: "/etc/vn-file", SubPath: "f"}, v1.VolumeMount{MountPath: "/vn-sub", SubPath: "x/y"},
		v1.VolumeMount{MountPath: "/tmp"})
	if got := r.output(pod); !strings.HasSuffix(got, "one one one one one read-only two /etc/passwd") {
		t.Error(got)
	}
	pod = withVolume(scriptPod("q", "pwd; cat ../f"), hostPath(data), v1.VolumeMount{MountPath: "/vn-data"})
	pod.Spec.Containers[0].WorkingDir = "/vn-data/new"
	if got := r.output(pod); got != "/vn-data/new one" {
		t.Error(got)
	}
	for _, path := range []string{"/vn-data", "/var/run/vn-test", "/etc/vn-file", "/vn-sub"} {
		if _, err := os.Lstat(path); err == nil {
			t.Errorf("%s was created on the machine", path)
		}
	}
}

func TestContainerHasNoMountsOfOtherPods(t *testing.T) {
	cfg := fakeConfig(t)
	mountTmpfs(t, filepath.Join(cfg.RootDir, "plugins/foreign"))
	mountTmpfs(t, filepath.Join(t.TempDir(), "foreign"))
	r := startAgent(t, cfg)
	r.awaitWatches()
	pod := withVolume(scriptPod("p", "ls /node/plugins; grep -c foreign /proc/self/mountinfo"), hostPath("/var/lib/kubelet"), v1.VolumeMount{MountPath: "/node"})
	if got := r.output(pod); got != "foreign 0" {
		t.Error(got)
	}
}

func TestMountPropagation(t *testing.T) {
	cfg := fakeConfig(t)
	early := mountTmpfs(t, filepath.Join(cfg.RootDir, "plugins/early"))
	r := startAgent(t, cfg)
	r.awaitWatches()
	pod := func(name, script string, mode v1.MountPropagationMode) *v1.Pod {
		return withVolume(scriptPod(name, script), hostPath("/var/lib/kubelet"), v1.VolumeMount{MountPath: "/var/lib/kubelet", MountPropagation: &mode})
	}
	r.createPod(pod("monitor", "exec sleep 1000", v1.MountPropagationHostToContainer))
	eventually(t, "the monitor runs", func() bool { return r.pid("monitor") != 0 })
	late := filepath.Join(cfg.RootDir, "plugins/late")
	t.Cleanup(func() { _ = unix.Unmount(late, unix.MNT_DETACH) })
	check := func(want string) {
		t.Helper()
		for pid, dir := range map[int]string{os.Getpid(): cfg.RootDir, r.pid("monitor"): "/var/lib/kubelet"} {
			if got := mountsBelow(t, pid, dir+"/plugins"); got != want {
				t.Errorf("mounted below %s: %q, want %q", dir, got, want)
			}
		}
	}
	script := "mkdir -p " + late + "; mount -n -t tmpfs none " + late + " && umount -n " + early
	t.Log(r.output(pod("one-way", script, v1.MountPropagationHostToContainer)))
	check("early")
	t.Log(r.output(pod("plugin", script, v1.MountPropagationBidirectional)))
	check("late")
	must(t, unix.Unmount(late, 0))
	check("")
	r.stop()
	if left := mountsBelow(t, os.Getpid(), cfg.RootDir); left != "" {
		t.Errorf("the agent has left mounts: %s", left)
	}
}

func mountsBelow(t *testing.T, pid int, dir string) (names string) {
	t.Helper()
	table, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", pid))
	must(t, err)
	mounts, err := mountinfo.GetMountsFromReader(bytes.NewReader(table), mountinfo.PrefixFilter(dir))
	must(t, err)
	for _, m := range mounts {
		names += filepath.Base(m.Mountpoint)
	}
	return names
}

func TestImageEntrypointAndAddresses(t *testing.T) {
	// On a filesystem of its own, which a namespace does not have by default.
	program := filepath.Join(mountTmpfs(t, t.TempDir()), "program")
	must(t, os.Symlink("/bin/sh", program))
	cfg := fakeConfig(t)
	cfg.IP, cfg.APIServer, cfg.Images = "127.0.0.7", "127.0.0.1:6443", map[string]string{"local:5000/app": program}
	r := startAgent(t, cfg)
	r.awaitWatches()
	seen := map[string]bool{cfg.IP: true}
	for name, image := range map[string]string{"a": "local:5000/app", "b": "local:5000/app:v1@sha256:00"} {
		pod := scriptPod(name, "")
		pod.Spec.Containers[0] = v1.Container{
			Name: "c", Image: image, Args: []string{"-c", "echo $KUBERNETES_SERVICE_HOST $KUBERNETES_SERVICE_PORT $(HOST) $(POD)"},
			Env: []v1.EnvVar{{Name: "HOST", ValueFrom: fieldRef("status.hostIP")}, {Name: "POD", ValueFrom: fieldRef("status.podIP")}},
		}
		got, ip := r.output(pod), r.pod(name).Status.PodIP
		if got != "127.0.0.1 6443 127.0.0.7 "+ip || seen[ip] {
			t.Errorf("pod at %s: %s", ip, got)
		}
		seen[ip] = true
	}
}

func TestDeviceIsAtItsDevicePath(t *testing.T) {
	device := filepath.Join(t.TempDir(), "device")
	must(t, unix.Mknod(device, unix.S_IFBLK|0o600, int(unix.Mkdev(60, 1)))) // A number without a driver.
	r := startAgent(t, fakeConfig(t))
	r.awaitWatches()
	pod := withVolume(scriptPod("p", "stat -c %F /dev/vn-disk /dev/null"), hostPath(device))
	pod.Spec.Containers[0].VolumeDevices = []v1.VolumeDevice{{Name: "a", DevicePath: "/dev/vn-disk"}}
	if got := r.output(pod); got != "block special file character special file" {
		t.Error(got)
	}
	if _, err := os.Lstat("/dev/vn-disk"); err == nil {
		t.Error("the device was created on the machine")
	}
}

func TestPodsRunBeforeTheirDriver(t *testing.T) {
	cfg, socket := fakeConfig(t), strings.TrimPrefix(csinodetest.Start(t, &csinodetest.Driver{Name: "drv", NodeID: "n1"}), "unix://")
	cfg.CSINodeSockets = []string{"unix://" + socket + "-late"}
	r := startAgent(t, cfg)
	r.awaitWatches()
	r.output(scriptPod("plugin", "ln -s "+socket+" "+socket+"-late"))
	eventually(t, "the driver is registered", func() bool { return len(r.status().Drivers) == 1 })
}
