package nodemonitor

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The columns are the remote port, the state, the queues, the timer and the retransmissions.
const (
	closedWithAWrite = "0801 04 00001099:00000000 01:00000A00 00000007"
	socketsHeading   = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"
)

func (m *machine) laySocket(table, columns string) {
	m.lay("proc/" + table + " = " + socketsHeading + "   0: 0100007F:0321 6F00017F:" + columns + "     0        0 0 2 0000000000000000\n")
}

func (m *machine) isHeldByUnsentData() bool {
	m.t.Helper()
	leftovers := map[volume.Handle]string{handle: ""}
	m.must(m.addUnsentData(leftovers))
	return strings.Contains(leftovers[handle], "unsent data")
}

func TestWriteThatIsStuckInASocketKeepsAShareHeld(t *testing.T) {
	for name, tc := range map[string]struct {
		table, columns string
		held           bool
	}{
		"closed by a forced unmount":  {"1/net/tcp", closedWithAWrite, true},
		"kept open by another mount":  {"1/net/tcp", "0801 01 00001098:00000000 01:00000A00 00000007", true},
		"the server takes no data":    {"1/net/tcp", "0801 01 00001098:00000000 04:00000A00 00000000", true},
		"over IPv6":                   {"1/net/tcp6", closedWithAWrite, true},
		"in the network of a pod":     {"77/net/tcp", closedWithAWrite, true},
		"to an SMB server":            {"1/net/tcp", "01BD 04 00001099:00000000 01:00000A00 00000007", true},
		"to an OSD":                   {"1/net/tcp", "1A92 04 00001099:00000000 01:00000A00 00000007", true},
		"a busy connection":           {"1/net/tcp", "0801 01 00100000:00000000 01:00000014 00000000", false},
		"an attempt to connect":       {"1/net/tcp", "0801 02 00000001:00000000 01:00000A00 00000004", false},
		"closed with nothing to send": {"1/net/tcp", "0801 04 00000001:00000000 01:00000A00 00000004", false},
		"to a web server":             {"1/net/tcp", "01BB 04 00001099:00000000 01:00000A00 00000007", false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.mount("0:50", "nfs", "server:/a")
			m.unmount()
			m.lay("proc/1/ns/net -> net:[1]", "proc/77/ns/net -> net:[2]")
			m.laySocket("1/net/tcp", "0016 01 00000000:00000000 00:00000000 00000000")
			m.laySocket(tc.table, tc.columns)

			if held := m.isHeldByUnsentData(); held != tc.held {
				t.Errorf("held: %v, want %v", held, tc.held)
			}
		})
	}
}

func TestStuckShareHoldsNoVolumeThatIsKnownToBeADisk(t *testing.T) {
	for device, want := range map[string]bool{"sda": false, "rbd0": true} {
		m := newMachine(t)
		m.mountDevice(device)
		m.unmount()
		m.laySocket("1/net/tcp", closedWithAWrite)
		if held := m.isHeldByUnsentData(); held != want {
			t.Errorf("%s is held: %v, want %v", device, held, want)
		}

		if m.restart(); !m.isHeldByUnsentData() {
			t.Errorf("%s is not held by a monitor that never saw it", device)
		}
	}
}

func TestVolumeWithUnsentDataIsReportedCleanOnlyOnceThatIsGone(t *testing.T) {
	run(t, nil, func(s *fixture) {
		s.stop()
		s.set(func() { s.unsent = map[volume.Handle]string{"a": "unsent data"} })
		s.hold(volume.HoldRecord{Time: metav1.Now(), Volumes: []volume.HeldVolume{{PV: "pv-1", Handle: "a", Fenced: true}}})
		s.start()
		s.sleep(holdPollInterval)
		if r := s.report(); len(r.Clean) != 0 || len(r.NotClean) != 1 {
			t.Errorf("with unsent data, the report is %+v", r)
		}

		s.set(func() { s.unsent = nil })
		s.sleep(2 * holdPollInterval)
		if r := s.report(); len(r.Clean) != 1 || len(r.NotClean) != 0 {
			t.Errorf("without it, the report is %+v", r)
		}
	})
}
