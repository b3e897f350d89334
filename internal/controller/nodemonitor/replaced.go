package nodemonitor

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// podMount identifies a mount at one of the kubelet's paths. The kernel reuses the ID at once, but not the
// number of a filesystem that a container still has.
type podMount struct {
	path   string
	id     int
	number deviceNumber
}

func podMountOf(t target) podMount { return podMount{t.path, t.mount.ID, numberOf(t.mount)} }

// addReplaced adds to each target the earlier mounts of its volume that the pod's containers still use. A
// running container does not get the mount with which a driver replaces a dead one. Reading all mount
// tables is expensive, so a mount is searched for only until its pod is found to have no earlier one.
func (h *host) addReplaced(found map[volume.Handle][]target, foreign []*mountinfo.Info) {
	// A filesystem that the kubelet has mounted for any pod is not a replaced one.
	inUse := sets.New[deviceNumber]()
	for _, m := range foreign {
		inUse.Insert(numberOf(m))
	}
	current := sets.New[podMount]()
	unknown := map[*target]volume.Handle{}
	for handle, targets := range found {
		for i, t := range targets {
			if t.mount == nil {
				continue
			}
			inUse.Insert(numberOf(t.mount))
			if h.current.Has(podMountOf(t)) {
				current.Insert(podMountOf(t))
			} else {
				unknown[&targets[i]] = handle
			}
		}
	}
	h.current = current
	if len(unknown) == 0 {
		return
	}

	// Search the containers of each target's pod for another filesystem of the same volume.
	byPod := h.groupByPod(unknown)
	known := h.known.byVolume()
	err := h.eachNamespace(func(process string, mounts []*mountinfo.Info) {
		var targets []*target
		for podUID := range podsOf(mounts) {
			targets = append(targets, byPod[podUID]...)
		}

		for _, t := range targets {
			for path, m := range topmost(mounts) {
				// After a restart of the monitor, only the source links the two mounts.
				sameSource := m.FSType == t.mount.FSType && m.Source == t.mount.Source
				earlier := sameSource || slices.ContainsFunc(known[unknown[t]], func(f filesystem) bool { return f.mountedBy(m) })
				if earlier && !inUse.Has(numberOf(m)) {
					t.replaced = append(t.replaced, target{path: filepath.Join(process, "root", path), mount: m, stagedReadOnly: t.stagedReadOnly, inContainer: true})
				}
			}
		}
	})

	// After an error the search is repeated, unless a permission is missing, which a repetition would lack too.
	searched := err == nil || errors.Is(err, fs.ErrPermission)
	for t := range unknown {
		if searched && len(t.replaced) == 0 {
			h.current.Insert(podMountOf(*t))
		}
	}
}

// groupByPod returns the targets by the UID of their pod.
func (h *host) groupByPod(targets map[*target]volume.Handle) map[string][]*target {
	byPod := map[string][]*target{}
	for t := range targets {
		podUID, _, _ := strings.Cut(strings.TrimPrefix(t.path, h.kubeletDir+"/pods/"), "/")
		byPod[podUID] = append(byPod[podUID], t)
	}
	return byPod
}

// podsOf returns the UID of the pod whose container has the mounts, among other names. The kubelet gives a
// container the file UID/containers/NAME/ID as its termination log.
func podsOf(mounts []*mountinfo.Info) sets.Set[string] {
	uids := sets.New[string]()
	for _, m := range mounts {
		elements := strings.Split(m.Root, "/")
		if i := len(elements) - 4; i >= 0 && elements[i+1] == "containers" {
			uids.Insert(elements[i])
		}
	}
	return uids
}

// checkReplaced probes an earlier mount through a container that has it. It may still work: some drivers
// mount again whenever the kubelet restarts.
func (h *host) checkReplaced(old target, responded func()) *volume.Condition {
	condition := h.checkTarget(old, responded)
	if isStall(condition) {
		return condition
	}
	if condition == nil {
		// Only a privileged process can reach the mount. Where it cannot be probed, an earlier failure stands.
		if _, err := os.Lstat(old.path); err == nil || !h.known.hasFailed(old.mount) {
			return nil
		}
	}
	return damaged(ReasonMountBroken, "the volume was mounted again, but a container still has the broken mount")
}
