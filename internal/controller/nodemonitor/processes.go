package nodemonitor

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// initialNamespace is the machine's PID namespace, in which all processes are visible.
const initialNamespace = "pid:[4026531836]"

// kubeletNames are how the names of the processes that run a kubelet begin. kubelite is MicroK8s'.
var kubeletNames = []string{"kubelet", "k3s", "kubelite"}

// seesAllProcesses reports whether the processes of all pods are visible. On a node that is itself a
// container, as with kind and k3d, they are visible where the kubelet is.
func (h *host) seesAllProcesses() bool {
	if namespace, _ := os.Readlink(filepath.Join(h.proc, "self/ns/pid")); namespace == initialNamespace {
		return true
	}
	processes, _ := h.processes() // none is the safe answer
	return slices.ContainsFunc(processes, func(process string) bool {
		name := readLine(filepath.Join(process, "comm"))
		return slices.ContainsFunc(kubeletNames, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
}

// processes lists the directories of the processes in /proc, by their ID: a container's first process
// usually outlives its others.
func (h *host) processes() (dirs []string, err error) {
	entries, err := os.ReadDir(h.proc)
	if err != nil {
		return nil, fmt.Errorf("listing processes: %w", err)
	}
	for _, entry := range entries {
		if _, err := strconv.Atoi(entry.Name()); err == nil {
			dirs = append(dirs, filepath.Join(h.proc, entry.Name()))
		}
	}
	slices.SortStableFunc(dirs, func(a, b string) int { return len(a) - len(b) })
	return dirs, nil
}

// eachNamespace calls visit with one process of each mount namespace, and with its mounts. It visits all
// that it can read, and returns the first error.
func (h *host) eachNamespace(visit func(process string, mounts []*mountinfo.Info)) error {
	processes, first := h.processes()
	seen := map[string]bool{}
	for _, process := range processes {
		namespace, linkErr := os.Readlink(filepath.Join(process, "ns/mnt"))
		if linkErr == nil && seen[namespace] {
			continue
		}
		switch mounts, err := readMounts(process); {
		case err == nil:
			seen[namespace] = true
			visit(process, mounts)
		case !isAny(err, unix.ENOENT, unix.ESRCH, unix.EINVAL): // otherwise the process has ended
			first = cmp.Or(first, err)
		}
	}
	return first
}

// readMounts reads the mount table of the process with the directory in /proc.
func readMounts(process string) ([]*mountinfo.Info, error) {
	content, err := os.ReadFile(filepath.Join(process, "mountinfo"))
	if err != nil {
		return nil, fmt.Errorf("reading the mounts of a process: %w", err)
	}
	mounts, err := parseMounts(bytes.NewReader(content), nil)
	if err != nil {
		return nil, fmt.Errorf("reading the mounts of %s: %w", process, err)
	}
	return mounts, nil
}

// topmost returns the topmost mount of each path.
func topmost(mounts []*mountinfo.Info) map[string]*mountinfo.Info {
	table := make(map[string]*mountinfo.Info, len(mounts))
	for _, mount := range mounts {
		table[mount.Mountpoint] = mount
	}
	return table
}
