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

func (m *machine) laySocket(table, columns string) { m.laySocketTo("6F00017F", table, columns) }

func (m *machine) laySocketTo(peer, table, columns string) {
	m.lay("proc/" + table + " = " + socketsHeading + "   0: 0100007F:0321 " + peer + ":" + columns + "     0        0 0 2 0000000000000000\n")
}

func (m *machine) unsentData() string {
	m.t.Helper()
	leftovers := map[volume.Handle]string{handle: ""}
	m.must(m.addUnsentData(leftovers))
	return leftovers[handle]
}

func (m *machine) isHeldByUnsentData() bool { return strings.Contains(m.unsentData(), "unsent data") }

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
		"to a Lustre server":          {"1/net/tcp", "03DC 04 00001099:00000000 01:00000A00 00000007", true},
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

func TestShareIsHeldByAConnectionToAnyPortOfItsServer(t *testing.T) {
	const toPort20049 = "4E51 04 00001099:00000000 01:00000A00 00000007"
	for name, tc := range map[string]struct{ fsType, options, peer, named string }{
		"NFS":                   {"nfs4", "clientaddr=10.0.0.1,port=20049,addr=10.0.0.7", "0700000A", "10.0.0.7:20049"},
		"SMB over IPv6":         {"cifs", "addr=fd00:0000:0000:0000:0000:0000:0000:0007,soft", "000000FD000000000000000007000000", "[fd00::7]:20049"},
		"a link-local address":  {"nfs", "addr=fe80::7%2", "000080FE000000000000000007000000", "[fe80::7]:20049"},
		"IPv4 in an IPv6 table": {"nfs", "addr=10.0.0.7", "0000000000000000FFFF00000700000A", "10.0.0.7:20049"},
		"another machine":       {"nfs", "mountaddr=10.0.0.8,addr=10.0.0.7", "0800000A", ""},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.mount("0:50", tc.fsType, "server:/a", tc.options)
			m.unmount()
			m.laySocketTo(tc.peer, "1/net/tcp", toPort20049)

			why := m.unsentData()
			if (why == "") != (tc.named == "") || !strings.Contains(why, tc.named) {
				t.Errorf("the leftover is %q, want a connection to %q", why, tc.named)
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
