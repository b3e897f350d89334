//go:build integration && real

package real

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// victimDir makes the test the process that is killed, and names its rig's directory.
	victimDir   = "HA_SIDECAR_VICTIM_DIR"
	victimReady = "ready to be killed"
)

// startingSettings are read before any test has started a node.
var startingSettings, startingErr = hostSettings()

// A second test process runs a rig and is killed. Other rigs may run at the same time.
func TestNodesLeaveTheHostAlone(t *testing.T) {
	if dir := os.Getenv(victimDir); dir != "" {
		runUntilKilled(t, dir)
		return
	}
	t.Parallel()
	rig.Must(t, startingErr)
	ctx, dir := rig.Context(t, 2*timeout), rig.TempDir(t)
	victim, err := process.Start(process.Config{
		Path: os.Args[0], Args: []string{"-test.run=^" + t.Name() + "$"}, Env: []string{victimDir + "=" + dir}, ReadyText: victimReady,
	})
	rig.Must(t, err)
	defer victim.Kill()
	select {
	case <-victim.Ready():
	case <-victim.Done():
		t.Fatal(victim.Err())
	}
	wantSettingsUnchanged(t)

	found := footprintOf(t, victim.Pid(), dir)
	for _, kind := range []string{"process", "mount", "loop device", "cgroup"} {
		if !slices.ContainsFunc(found.remaining(t), func(part string) bool { return strings.HasPrefix(part, kind) }) {
			t.Errorf("the running rig has no %s", kind)
		}
	}
	victim.Kill()
	if wait.PollUntilContextCancel(ctx, 200*time.Millisecond, true, func(context.Context) (bool, error) { return len(found.remaining(t)) == 0, nil }) != nil {
		t.Errorf("left after kill -9:\n%s", strings.Join(found.remaining(t), "\n"))
	}
	wantSettingsUnchanged(t)
}

func runUntilKilled(t *testing.T, dir string) {
	c := newCluster(t, rig.StartTest(rig.Context(t, timeout), t, config(rig.Config{Dir: dir})))
	c.startWorkloads("killed", ext4, rawBlock)
	c.must(c.Machine(home).Freeze(c.ctx))
	fmt.Println(victimReady)
	<-c.ctx.Done()
}

// noRouteOut reads the routes of each node and of each of its pods. It sends nothing.
func noRouteOut(c cluster) {
	inside := []netip.Prefix{
		netip.MustParsePrefix("10.77.0.0/24"), netip.MustParsePrefix("10.78.0.0/16"), netip.MustParsePrefix("10.96.0.1/32"),
		netip.MustParsePrefix("fe80::/64"), netip.MustParsePrefix("ff00::/8"),
	}
	const script = `for namespace in /proc/1/ns/net /var/run/netns/*; do nsenter -n$namespace sh -ec 'ip -4 route; ip -6 route'; done`
	for _, m := range c.Machines {
		for route := range strings.Lines(c.shell(m.Name, script)) {
			to, _, _ := strings.Cut(strings.TrimPrefix(route, "multicast "), " ")
			if !strings.Contains(to, "/") {
				to += "/32"
			}
			prefix, err := netip.ParsePrefix(to)
			if err != nil || !slices.ContainsFunc(inside, func(p netip.Prefix) bool { return p.Contains(prefix.Addr()) && p.Bits() <= prefix.Bits() }) {
				c.t.Errorf("%s has the route %s", m.Name, route)
			}
		}
	}
}

// The kubelet creates /dev/termination-log in such a container, and so in the node's /dev.
func containerMountsDev(c cluster) {
	const name = "devices"
	check := container(name, "test -c /dev/null && test -b /dev/loop200 && test -f /dev/termination-log")
	check.VolumeMounts = []v1.VolumeMount{{Name: "dev", MountPath: "/dev"}}
	_, err := c.Client.CoreV1().Pods(rig.Namespace).Create(c.ctx, &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.PodSpec{
		NodeName: home, RestartPolicy: v1.RestartPolicyNever, Containers: []v1.Container{check},
		Volumes: []v1.Volume{{Name: "dev", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/dev"}}}},
	}}, metav1.CreateOptions{})
	c.must(err)

	var pod *v1.Pod
	c.await("the pod has ended", func() bool {
		pod = c.Pod(rig.Namespace, name)
		return pod != nil && slices.Contains([]v1.PodPhase{v1.PodSucceeded, v1.PodFailed}, pod.Status.Phase)
	})
	if pod.Status.Phase == v1.PodFailed {
		c.t.Errorf("the container has failed: %v", pod.Status.ContainerStatuses)
	}

	c.must(c.Client.CoreV1().Pods(rig.Namespace).Delete(c.ctx, name, metav1.DeleteOptions{}))
}

func wantSettingsUnchanged(t *testing.T) {
	t.Helper()
	now, err := hostSettings()
	rig.Must(t, err)
	if diff := cmp.Diff(startingSettings, now); diff != "" {
		t.Errorf("the host has changed:\n%s", diff)
	}
}

// volatile are the writable sysctls that the kernel changes by itself, or that act when they are read.
var volatile = regexp.MustCompile(`/(ns_last_pid|tainted|hung_task_warnings|perf_event_max_sample_rate|stat_refresh)$`)

// hostSettings returns the sysctls, the entries of /dev but for loop devices, and the mounts outside the
// temporary directory, where all rigs are.
func hostSettings() (map[string]string, error) {
	settings := map[string]string{}
	err := filepath.WalkDir("/proc/sys", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := entry.Info(); err == nil && info.Mode().IsRegular() && info.Mode()&0o600 == 0o600 && !volatile.MatchString(path) {
			value, _ := os.ReadFile(path) // some have no value
			settings[path] = string(value)
		}
		return nil
	})
	devices, devicesErr := filepath.Glob("/dev/*")
	for _, path := range devices {
		var st syscall.Stat_t
		if !loopDevice.MatchString(path) && syscall.Lstat(path, &st) == nil {
			settings[path] = fmt.Sprintf("mode %o, owner %d:%d, device %d", st.Mode, st.Uid, st.Gid, st.Rdev)
		}
	}
	mounts, mountsErr := mountinfo.GetMounts(nil)
	for _, m := range mounts {
		if !strings.HasPrefix(m.Mountpoint, os.TempDir()+"/") {
			settings["mount "+m.Mountpoint] += fmt.Sprintln(m.Source, m.Options, m.Optional, m.VFSOptions)
		}
	}
	return settings, errors.Join(err, devicesErr, mountsErr)
}

var loopDevice = regexp.MustCompile(`^/dev/loop\d+$`)
