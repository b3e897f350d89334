package nodemonitor

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Tables of a multipath map.
const (
	queueingTable = "1 queue_if_no_path 0 1 1 service-time 0 1 2 8:16 1 1"
	failingTable  = "0 0 1 1 service-time 0 1 2 8:16 1 1"
)

func disk(name, state string) []string {
	return []string{"sys/devices/" + name + "/device/state = " + state}
}

// mapOn is the device dm-0 on one disk for each state.
func mapOn(uuid string, states ...string) []string {
	entries := []string{"sys/devices/dm-0/dm/uuid = " + uuid, "sys/devices/dm-0/dm/suspended = 0", "sys/devices/dm-0/slaves/"}
	for i, state := range states {
		name := "sd" + string(rune('b'+i))
		entries = append(append(entries, disk(name, state)...), "sys/devices/dm-0/slaves/"+name+" -> ../../"+name)
	}
	return entries
}

// nvmePath is a controller of the subsystem, with its path to the namespace nvme0n1.
func nvmePath(n, state, anaState, fastFail string) []string {
	controller, path := "sys/devices/nvme"+n, "/nvme0c"+n+"n1"
	return []string{
		"sys/devices/subsystem/nvme0n1/device -> ..", "sys/devices/subsystem/nvme" + n + " -> ../nvme" + n,
		controller + "/state = " + state, controller + "/fast_io_fail_tmo = " + fastFail,
		controller + path + "/device -> ..", controller + path + "/ana_state = " + anaState,
		controller + "/nvme0c" + n + "n10/ana_state = optimized", // another namespace
	}
}

func TestDeviceStates(t *testing.T) {
	const stall, offline, nvme = ReasonNotResponding, ReasonDeviceOffline, "subsystem/nvme0n1"
	for name, tc := range map[string]struct {
		device  string
		entries []string
		// table is empty for an unprivileged monitor.
		table, want string
		probed      bool
	}{
		"no state":                {device: "vda", probed: true},
		"running disk":            {device: "sda", entries: disk("sda", "running"), probed: true},
		"blocked disk":            {device: "sda", entries: disk("sda", "blocked"), want: stall},
		"offline disk":            {device: "sda", entries: disk("sda", "offline"), want: offline},
		"disk without its path":   {device: "sda", entries: disk("sda", "transport-offline"), want: offline},
		"partition of a blocked":  {device: "sda/sda1", entries: append(disk("sda", "blocked"), "sys/devices/sda/sda1/partition = 1"), want: stall},
		"live NVMe":               {device: "nvme0n1", entries: disk("nvme0n1", "live"), probed: true},
		"NVMe connects":           {device: "nvme0n1", entries: disk("nvme0n1", "connecting"), want: stall},
		"NVMe is being deleted":   {device: "nvme0n1", entries: disk("nvme0n1", "deleting (no IO)"), want: offline},
		"dead NVMe":               {device: "nvme0n1", entries: disk("nvme0n1", "dead"), want: offline},
		"NVMe with one path left": {device: nvme, entries: slices.Concat(nvmePath("0", "connecting", "optimized", "off"), nvmePath("1", "live", "non-optimized", "off")), probed: true},
		"NVMe without a path":     {device: nvme, entries: slices.Concat(nvmePath("0", "connecting", "optimized", "off"), nvmePath("1", "live", "inaccessible", "off")), want: stall},
		"NVMe may fail fast":      {device: nvme, entries: nvmePath("0", "connecting", "optimized", "5"), want: stall, probed: true},
		"map with one path left":  {device: "dm-0", entries: mapOn("mpath-36", "offline", "running"), table: queueingTable, probed: true},
		"map queues":              {device: "dm-0", entries: mapOn("mpath-36", "transport-offline", "offline"), table: queueingTable, want: stall},
		"map queues, paths gone":  {device: "dm-0", entries: mapOn("mpath-36"), table: queueingTable, want: stall},
		"map fails":               {device: "dm-0", entries: mapOn("mpath-36", "transport-offline", "offline"), table: failingTable, want: offline},
		"map will fail":           {device: "dm-0", entries: mapOn("mpath-36", "blocked", "offline"), table: failingTable, want: stall, probed: true},
		"map may queue":           {device: "dm-0", entries: mapOn("mpath-36", "transport-offline"), want: stall, probed: true},
		"LUKS on a queueing map": {device: "dm-1", table: queueingTable, want: stall,
			entries: append(mapOn("mpath-36", "offline"), "sys/devices/dm-1/dm/uuid = CRYPT-x", "sys/devices/dm-1/slaves/dm-0 -> ../../dm-0")},
		"mirror lacks a disk":    {device: "dm-0", entries: mapOn("LVM-x", "offline", "running"), probed: true},
		"LVM on an offline disk": {device: "dm-0", entries: mapOn("LVM-x", "offline"), want: offline},
		"suspended map":          {device: "dm-0", entries: append(mapOn("LVM-x", "running"), "sys/devices/dm-0/dm/suspended = 1"), want: stall},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.mountDevice(tc.device)
			m.lay(tc.entries...)
			if tc.table != "" {
				m.mapTable = func(string) (string, error) { return tc.table, nil }
			}
			opened := m.watchOpens(m.path, filepath.Join(m.dev, filepath.Base(tc.device)))
			m.want("in this state", tc.want)
			if got := opened(); got != tc.probed {
				t.Errorf("the volume or its device was opened: %v, want %v", got, tc.probed)
			}
		})
	}
}

// watchOpens returns a function that reports whether one of the paths was opened.
func (m *machine) watchOpens(paths ...string) func() bool {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	m.must(err)
	m.t.Cleanup(func() { m.must(unix.Close(fd)) })
	for _, path := range paths {
		_, err := unix.InotifyAddWatch(fd, path, unix.IN_OPEN)
		m.must(err)
	}
	return func() bool {
		n, _ := unix.Read(fd, make([]byte, 4096))
		return n > 0
	}
}

func TestADeadFilesystemOnAWaitingDeviceIsAnError(t *testing.T) {
	for option, reason := range map[string]string{"emergency_ro": ReasonReadOnly, "ro": ReasonReadOnly, "shutdown": ReasonMountBroken} {
		m := newMachine(t)
		m.mountDevice("sda", option)
		for state, kind := range map[string]volume.ConditionKind{"running": volume.Damaged, "blocked": volume.Inaccessible} {
			m.lay(disk("sda", state)...)
			if got := m.condition(); got.Reason != reason || got.Kind != kind {
				t.Errorf("%s on a %s disk is reported as %+v, want %s, %s", option, state, got, kind, reason)
			}
		}
	}
}

func TestOnlyABlockDeviceCanVanish(t *testing.T) {
	m := newMachine(t)
	m.mount("1273:181606", "lustre", "10.0.0.1@tcp:/scratch")
	m.want("on Lustre", "")
	m.mount("8:16", "ext4", "/dev/sdb")
	m.want("on a deleted disk", ReasonDeviceOffline)
}

func TestAStandbyUnderAnotherHostsReservationIsHealthy(t *testing.T) {
	if c := readCondition(target{}, unix.EBADE); c != nil {
		t.Errorf("a reservation conflict on a raw volume is reported as %+v", c)
	}
	if readCondition(target{}, unix.EIO) == nil {
		t.Error("an I/O error on a raw volume is not reported")
	}
	if readCondition(target{mount: &mountinfo.Info{}}, unix.EBADE) == nil {
		t.Error("a reservation conflict under a filesystem is not reported")
	}
}
