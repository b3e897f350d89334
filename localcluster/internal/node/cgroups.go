package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

const cgroupRoot = "/sys/fs/cgroup"

// cgroup is the node's directory in one hierarchy. The node sees it as the hierarchy's root.
type cgroup struct {
	// Controllers are as in /proc/self/cgroup: "cpu,cpuacct", "name=systemd", or empty for cgroup v2.
	Controllers string
	Dir         string
}

func (c cgroup) unified() bool { return c.Controllers == "" }

func (c cgroup) has(controller string) bool {
	return slices.Contains(strings.Split(c.Controllers, ","), controller)
}

// cgroups has one entry for cgroup v2, and one for each hierarchy of cgroup v1.
type cgroups []cgroup

// createCgroups also returns what it has made before an error.
func createCgroups(name string) (made cgroups, err error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, fmt.Errorf("finding this process's cgroups: %w", err)
	}
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("cgroup", "cgroup2"))
	if err != nil {
		return nil, fmt.Errorf("finding the cgroup hierarchies: %w", err)
	}

	for _, parent := range parentCgroups(string(own), mounts) {
		if parent.unified() {
			return createUnified(name)
		}

		child := parent.child(name)
		if err := child.create(); err != nil {
			return made, err
		}
		made = append(made, child)
		if err := child.prepare(); err != nil {
			return made, err
		}
	}
	if len(made) == 0 {
		return nil, fmt.Errorf("no cgroups are mounted at %s, and a kubelet needs them", cgroupRoot)
	}
	return made, nil
}

// parentCgroups returns where to put a node: in v1 below this process, whose limits then apply. In v2 a
// cgroup with processes cannot pass controllers on, so there it is the root.
func parentCgroups(own string, mounts []*mountinfo.Info) (parents cgroups) {
	if slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool { return m.FSType == "cgroup2" && m.Mountpoint == cgroupRoot }) {
		return cgroups{{Dir: cgroupRoot}}
	}
	for line := range strings.Lines(own) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		first, _, _ := strings.Cut(fields[1], ",")
		for _, m := range mounts {
			if m.FSType == "cgroup" && slices.Contains(strings.Split(m.VFSOptions, ","), first) {
				parents = append(parents, cgroup{fields[1], filepath.Join(m.Mountpoint, strings.TrimPrefix(fields[2], m.Root))})
				break
			}
		}
	}
	return parents
}

// create makes the cgroup's directory.
func (c cgroup) create() error {
	if err := os.Mkdir(c.Dir, 0o755); err != nil {
		return fmt.Errorf("making a cgroup: %w; real nodes need root and a writable %s", err, cgroupRoot)
	}
	return nil
}

// prepare makes a new cgroup of v1 fit for a kubelet.
func (c cgroup) prepare() error {
	if !c.has("cpuset") {
		return nil
	}

	// A new cpuset is empty, and accepts no process.
	for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
		value, err := os.ReadFile(filepath.Join(c.Dir, "..", file))
		if err := errors.Join(err, c.write(file, string(value))); err != nil {
			return err
		}
	}
	return nil
}

func (c cgroup) write(file, value string) error {
	if err := os.WriteFile(filepath.Join(c.Dir, file), []byte(value), 0o600); err != nil {
		return fmt.Errorf("setting up a cgroup: %w", err)
	}
	return nil
}

func (all cgroups) add(pid int) error {
	for _, c := range all {
		if err := c.write("cgroup.procs", strconv.Itoa(pid)); err != nil {
			return err
		}
	}
	return nil
}

func (all cgroups) freeze(frozen bool) error {
	state, flag := "THAWED", "0"
	if frozen {
		state, flag = "FROZEN", "1"
	}
	for _, c := range all {
		switch {
		case c.unified():
			return c.write("cgroup.freeze", flag)
		case c.has("freezer"):
			return c.write("freezer.state", state)
		}
	}
	return errors.New("the cgroup controller freezer is not mounted, and runc needs it")
}

// remove removes the cgroups with those that the kubelet has made below them. All processes must have ended.
func (all cgroups) remove() error {
	var dirs []string
	var errs []error
	for _, c := range all {
		errs = append(errs, filepath.WalkDir(c.Dir, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		}))
	}
	for _, dir := range slices.Backward(dirs) {
		errs = append(errs, os.Remove(dir))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("removing the node's cgroups: %w", err)
	}

	if slices.ContainsFunc(all, cgroup.unified) {
		return withRootLocked(restoreRoot)
	}
	return nil
}

// mount shows the hierarchies below the node's root. The calling thread must be in the node's cgroup namespace.
func (all cgroups) mount(root rootFilesystem) error {
	if all[0].unified() {
		if err := root.mount("cgroup2", cgroupRoot, 0, ""); err != nil {
			return err
		}
		// Init leaves the root, so that the root can pass its controllers on.
		top := cgroup{Dir: root.path(cgroupRoot)}
		return errors.Join(
			os.Mkdir(filepath.Join(top.Dir, "init"), 0o755),
			top.write("init/cgroup.procs", "1"),
			top.enableControllers(),
		)
	}
	errs := []error{root.mount("tmpfs", cgroupRoot, 0, "mode=755")}
	for _, c := range all {
		options := c.Controllers
		name, named := strings.CutPrefix(options, "name=")
		if named {
			options = "none," + options
		}
		errs = append(errs, root.mount("cgroup", filepath.Join(cgroupRoot, name), unix.MS_NODEV, options))
	}
	return errors.Join(errs...)
}
