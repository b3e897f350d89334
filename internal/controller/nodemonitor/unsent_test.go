package nodemonitor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The columns are the remote port, the state, the queues, the timer, the retransmissions and their timeout.
const (
	closedWithAWrite = "0801 04 00001099:00000000 01:00000A00 00000007 20"
	toAnOSD          = "1A92 04 00001099:00000000 01:00000A00 00000007 20"
	socketsHeading   = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"
)

func (m *machine) laySocket(table, columns string) { m.laySocketTo("6F00017F", table, columns) }

func (m *machine) laySocketTo(peer, table, columns string) {
	first, timeout, _ := strings.CutLast(columns, " ")
	m.lay("proc/" + table + " = " + socketsHeading + "   0: 0100007F:0321 " + peer + ":" + first + "     0        0 0 2 0000000000000000 " + timeout + " 0 0 1 7\n")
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
		"kept open by another mount":  {"1/net/tcp", "0801 01 00001098:00000000 01:00000A00 00000007 20", true},
		"the server takes no data":    {"1/net/tcp", "0801 01 00001098:00000000 04:00000A00 00000000 20", true},
		"over IPv6":                   {"1/net/tcp6", closedWithAWrite, true},
		"in the network of a pod":     {"77/net/tcp", closedWithAWrite, true},
		"to an SMB server":            {"1/net/tcp", "01BD 04 00001099:00000000 01:00000A00 00000007 20", true},
		"closed, on a slow path":      {"1/net/tcp", "0801 04 00100000:00000000 01:00000014 00000000 20", true},
		"the window has shrunk":       {"1/net/tcp", "0801 01 00100000:00000000 01:00000200 00000000 640", true},
		"to a port of Ceph's range":   {"1/net/tcp", toAnOSD, false},
		"to a Lustre server":          {"1/net/tcp", "03DC 04 00001099:00000000 01:00000A00 00000007 20", true},
		"the server has closed too":   {"1/net/tcp", "0801 09 00002C9B:00000001 00:00000000 00000006 1382", false},
		"a busy connection":           {"1/net/tcp", "0801 01 00100000:00000000 01:00000014 00000000 20", false},
		"an attempt to connect":       {"1/net/tcp", "0801 02 00000001:00000000 01:00000A00 00000004 20", false},
		"closed with nothing to send": {"1/net/tcp", "0801 04 00000001:00000000 01:00000A00 00000004 20", false},
		"to a web server":             {"1/net/tcp", "01BB 04 00001099:00000000 01:00000A00 00000007 20", false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.mount("0:50", "nfs", "server:/a")
			m.unmount()
			m.laySocket("1/net/tcp", "0016 01 00000000:00000000 00:00000000 00000000 20")
			m.laySocket(tc.table, tc.columns)

			if held := m.isHeldByUnsentData(); held != tc.held {
				t.Errorf("held: %v, want %v", held, tc.held)
			}
		})
	}
}

func TestShareIsHeldByAConnectionToItsServerOnAPortOfItsOwn(t *testing.T) {
	const toPort20049 = "4E51 04 00001099:00000000 01:00000A00 00000007 20"
	for name, tc := range map[string]struct{ fsType, options, peer, named string }{
		"NFS":                     {"nfs4", "clientaddr=10.0.0.1,port=20049,addr=10.0.0.7", "0700000A", "10.0.0.7:20049"},
		"SMB over IPv6":           {"cifs", "addr=fd00:0000:0000:0000:0000:0000:0000:0007,soft", "000000FD000000000000000007000000", "[fd00::7]:20049"},
		"a link-local address":    {"nfs", "addr=fe80::7%2", "000080FE000000000000000007000000", "[fe80::7]:20049"},
		"IPv4 in an IPv6 table":   {"nfs", "addr=10.0.0.7", "0000000000000000FFFF00000700000A", "10.0.0.7:20049"},
		"another port of a proxy": {"nfs4", "port=20050,addr=127.0.0.1", "0100007F", ""},
		"another machine":         {"nfs", "mountaddr=10.0.0.8,addr=10.0.0.7", "0800000A", ""},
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

func TestDeviceIsHeldOnlyByConnectionsThatItMayHaveUsed(t *testing.T) {
	for name, tc := range map[string]struct {
		device, below   string
		byShare, byCeph bool
	}{
		"a disk":           {device: "sda"},
		"a loop device":    {device: "loop0", byShare: true},
		"an image":         {device: "rbd0", byCeph: true},
		"an encrypted one": {device: "dm-0", below: "rbd0", byCeph: true},
	} {
		for columns, want := range map[string]bool{closedWithAWrite: tc.byShare, toAnOSD: tc.byCeph} {
			m := newMachine(t)
			if tc.below != "" {
				m.lay("sys/devices/" + tc.device + "/slaves/" + tc.below + " = ")
			}
			m.mountDevice(tc.device)
			m.unmount()
			m.must(os.RemoveAll(filepath.Join(m.sys, "devices", tc.device)))
			m.laySocket("1/net/tcp", columns)
			if held := m.isHeldByUnsentData(); held != want {
				t.Errorf("%s is held by %s: %v, want %v", name, columns, held, want)
			}

			if m.restart(); !m.isHeldByUnsentData() {
				t.Errorf("%s is not held by %s, although the monitor never saw it", name, columns)
			}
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
