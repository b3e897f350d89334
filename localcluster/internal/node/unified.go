package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// In cgroup v2, a node gets its controllers from the root of the hierarchy, which all nodes of the machine share.
// The first node changes that root, and the last one restores it.
var (
	rootCgroup = cgroup{Dir: cgroupRoot}
	// nodesCgroup is the parent of all nodes. While it passes the controllers on, the kernel does not let systemd
	// disable them at the root.
	nodesCgroup = rootCgroup.child("localcluster")
	// movedCgroup has the processes that were in the root of a container.
	movedCgroup = rootCgroup.child("localcluster-moved")
)

// controllers are those that a kubelet needs.
var controllers = []string{"cpu", "cpuset", "memory", "pids"}

const (
	subtreeControl = "cgroup.subtree_control"
	// addedAttribute is an extended attribute of nodesCgroup, with the controllers that the root did not pass on before
	// the first node. The last node is another process, and finds them there.
	addedAttribute = "user.localcluster.added"
	// vacateTimeout ends the attempts to empty a cgroup. A process of another PID namespace cannot be moved.
	vacateTimeout = time.Minute
)

// createUnified makes a node's cgroup in cgroup v2. After an error, it leaves nothing to remove.
func createUnified(name string) (cgroups, error) {
	node := nodesCgroup.child(name)
	if err := withRootLocked(func() error {
		for _, step := range []func() error{createNodesCgroup, enableAtRoot, nodesCgroup.enableControllers, node.create} {
			if err := step(); err != nil {
				return errors.Join(err, restoreRoot())
			}
		}
		return nil
	}); err != nil {
		return nil, err
	}
	return cgroups{node}, nil
}

// withRootLocked calls f while no other node changes the root.
func withRootLocked(f func() error) error {
	root, err := os.Open(cgroupRoot)
	if err != nil {
		return fmt.Errorf("opening the root cgroup: %w", err)
	}
	defer func() { _ = root.Close() }()

	if err := unix.Flock(int(root.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("locking the root cgroup: %w", err)
	}
	return f()
}

// createNodesCgroup makes nodesCgroup with its attribute, unless another node has done so.
func createNodesCgroup() error {
	enabled, err := rootCgroup.list(subtreeControl)
	if err != nil {
		return err
	}
	added := slices.DeleteFunc(slices.Clone(controllers), func(name string) bool { return slices.Contains(enabled, name) })

	if err := nodesCgroup.create(); errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}

	if len(added) == 0 {
		return nil
	}
	if err := unix.Setxattr(nodesCgroup.Dir, addedAttribute, []byte(strings.Join(added, " ")), 0); err != nil {
		return fmt.Errorf("recording the controllers to disable later: %w", err)
	}
	return nil
}

// enableAtRoot makes the root pass the controllers on.
func enableAtRoot() error {
	available, err := rootCgroup.list("cgroup.controllers")
	if err != nil {
		return err
	}
	for _, name := range controllers {
		if !slices.Contains(available, name) {
			return fmt.Errorf("a kubelet needs the cgroup controller %s, and the kernel or the container offers only %v", name, available)
		}
	}

	// Only the machine's own root may both have processes and pass controllers on. A container's root may not.
	if err := rootCgroup.enableControllers(); !errors.Is(err, unix.EBUSY) {
		return err
	}

	if err := movedCgroup.create(); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return rootCgroup.vacate(movedCgroup, rootCgroup.enableControllers)
}

// restoreRoot undoes createUnified's changes to the root, unless a node is left.
func restoreRoot() error {
	added := make([]byte, 64)
	size, err := unix.Getxattr(nodesCgroup.Dir, addedAttribute, added)
	if err != nil {
		// The first node has added nothing, or the root is restored already.
		size = 0
	}

	switch err := nodesCgroup.removeEmpty(); {
	case errors.Is(err, unix.EBUSY), errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}

	for name := range strings.FieldsSeq(string(added[:size])) {
		// The kernel refuses if another program's cgroup has begun to pass the controller on. It then has to stay.
		if err := rootCgroup.write(subtreeControl, "-"+name); err != nil && !errors.Is(err, unix.EBUSY) {
			return err
		}
	}
	return returnProcesses()
}

// returnProcesses moves a container's processes back to its root, if that can take them.
func returnProcesses() error {
	if _, err := os.Stat(movedCgroup.Dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	enabled, err := rootCgroup.list(subtreeControl)
	if err != nil || len(enabled) > 0 {
		return err
	}
	return movedCgroup.vacate(rootCgroup, movedCgroup.removeEmpty)
}

// vacate moves all processes to another cgroup, and calls next, which fails with EBUSY while one is left. It repeats
// both, because a process may fork meanwhile, and one that is exiting stays until it has ended.
func (c cgroup) vacate(to cgroup, next func() error) error {
	for end := time.Now().Add(vacateTimeout); ; <-time.After(10 * time.Millisecond) {
		pids, err := c.list("cgroup.procs")
		if err != nil {
			return err
		}

		for _, pid := range pids {
			if err := to.write("cgroup.procs", pid); err != nil && !errors.Is(err, unix.ESRCH) {
				return err
			}
		}

		if err := next(); !errors.Is(err, unix.EBUSY) {
			return err
		} else if time.Now().After(end) {
			return fmt.Errorf("moving the processes %v out of %s: %w", pids, c.Dir, err)
		}
	}
}

// enableControllers passes the controllers on to the cgroup's children. That must be one write: a cgroup with processes
// accepts cpu alone, but becomes a threaded domain by it, whose children can take no process.
func (c cgroup) enableControllers() error {
	return c.write(subtreeControl, "+"+strings.Join(controllers, " +"))
}

func (c cgroup) child(name string) cgroup {
	return cgroup{Controllers: c.Controllers, Dir: filepath.Join(c.Dir, name)}
}

// list returns the words in one of the cgroup's files.
func (c cgroup) list(file string) ([]string, error) {
	content, err := os.ReadFile(filepath.Join(c.Dir, file))
	if err != nil {
		return nil, fmt.Errorf("reading a cgroup: %w", err)
	}
	return strings.Fields(string(content)), nil
}

// removeEmpty removes the cgroup. It fails with EBUSY if that has a process or a child.
func (c cgroup) removeEmpty() error {
	if err := unix.Rmdir(c.Dir); err != nil {
		return fmt.Errorf("removing the cgroup %s: %w", c.Dir, err)
	}
	return nil
}
