package nodemonitor

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// deviceState is what a block device does with I/O, as far as the kernel shows it without I/O. A device
// with several paths is in the lowest of their states.
type deviceState int

const (
	// deviceRunning is also the state of a device that shows none.
	deviceRunning deviceState = iota
	// deviceQueueing holds I/O back until its storage returns.
	deviceQueueing
	// deviceDisconnected has lost its storage, and only a probe shows whether I/O waits or fails.
	deviceDisconnected
	// deviceOffline fails I/O.
	deviceOffline
)

// stateOf reads the state of the device with the sysfs directory dir.
func (h *host) stateOf(dir string) deviceState {
	if exists(filepath.Join(dir, "partition")) {
		dir = filepath.Dir(dir)
	}
	if readLine(filepath.Join(dir, "dm/suspended")) == "1" {
		return deviceQueueing
	}
	if state := ownState(dir); state != deviceRunning {
		return state
	}
	members := membersOf(dir)
	best := deviceOffline
	for _, member := range members {
		if member, err := filepath.EvalSymlinks(member); !gone(err) {
			best = min(best, h.stateOf(member))
		}
	}
	switch uuid := readLine(filepath.Join(dir, "dm/uuid")); {
	case strings.HasPrefix(uuid, "mpath-") && best != deviceRunning:
		return h.stateWithoutPath(uuid, best)
	case len(members) == 0:
		return deviceRunning
	}
	return best
}

// ownState reads the state of a SCSI disk, or of an NVMe namespace and its controller.
func ownState(dir string) deviceState {
	switch readLine(filepath.Join(dir, "device/state")) {
	case "offline", "transport-offline", "cancel", "deleted", // SCSI
		"dead", "deleting", "deleting (no IO)": // NVMe
		return deviceOffline
	case "blocked", "created-blocked", "quiesce", "resetting":
		return deviceQueueing
	case "connecting":
		// The state stays the same when this timeout expires and I/O begins to fail.
		if timeout := readLine(filepath.Join(dir, "device/fast_io_fail_tmo")); timeout != "" && timeout != "off" {
			return deviceDisconnected
		}
		return deviceQueueing
	}
	switch readLine(filepath.Join(dir, "ana_state")) {
	case "inaccessible", "persistent-loss", "change":
		return deviceQueueing
	}
	return deviceRunning
}

// membersOf lists the devices that a device is built on, such as its paths.
func membersOf(dir string) []string {
	pattern := "slaves/*"
	var subsystem, namespace int
	if _, err := fmt.Sscanf(filepath.Base(dir), "nvme%dn%d", &subsystem, &namespace); err == nil {
		// With NVMe's own multipath, the device is the subsystem, which links to its controllers.
		pattern = fmt.Sprintf("device/nvme*/nvme%dc*n%d", subsystem, namespace)
	}
	members, _ := filepath.Glob(filepath.Join(dir, pattern)) // the pattern is valid
	return members
}

// stateWithoutPath is the state of a multipath map whose best path is not running. multipathd switches
// queueing off when no_path_retry is used up, so the table is read each time.
func (h *host) stateWithoutPath(uuid string, best deviceState) deviceState {
	table, err := h.mapTable(uuid)
	switch {
	case err != nil:
		return deviceDisconnected
	case slices.Contains(strings.Fields(table), "queue_if_no_path"):
		return deviceQueueing
	case best == deviceOffline:
		return deviceOffline
	}
	return deviceDisconnected
}
