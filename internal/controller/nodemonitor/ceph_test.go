package nodemonitor

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestMappedImageIsNotClean(t *testing.T) {
	for name, tc := range map[string]struct{ device, entry, want string }{
		"krbd":               {"rbd0", "sys/devices/rbd0/holders/", "rbd0 is still mapped"},
		"an encrypted image": {"dm-0", "sys/devices/dm-0/slaves/rbd3/", "rbd3 is still mapped"},
		"rbd-nbd":            {"nbd0", "sys/devices/nbd0/pid = 7", "nbd0 is still mapped"},
		"an unused NBD":      {"nbd0", "sys/devices/nbd0/holders/", ""},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.mountDevice(tc.device)
			m.lay(tc.entry)
			m.unmount()
			m.wantLeft("after the unmount", tc.want)
			m.restart()
			m.wantLeft("after a restart", tc.want)
			m.must(os.RemoveAll(filepath.Join(m.sys, "devices", tc.device)))
			m.wantLeft("after the unmap", "")
		})
	}
}

func TestSourcesOfConnectionsToCephAreRemembered(t *testing.T) {
	m := newMachine(t)
	m.mount("0:50", "ceph", "mon:/a")
	_, err := m.volumes()
	m.must(err)
	socket := func(local string, port, state int) string {
		return fmt.Sprintf("\n0: %s:A000 0201F40A:%04X %02X 00000000:00000000 00:00000000 00000000 0 0 1", local, port, state)
	}
	const connecting = 2
	ignored := socket("0100007F", 6789, tcpEstablished) + socket("0500600A", 3300, tcpEstablished) + socket("0700000A", 443, tcpEstablished) + socket("0800000A", 3300, connecting)
	for _, step := range []struct {
		sockets string
		want    []string
	}{
		{ignored, nil},
		{socket("FA004D0A", 3300, tcpEstablished), []string{"10.77.0.250"}},
		{socket("0100000A", 6789, tcpEstablished), []string{"10.0.0.1", "10.77.0.250"}},
	} {
		m.lay("proc/1/net/tcp = heading" + step.sockets)
		if got, err := m.findCephSources([]netip.Prefix{netip.MustParsePrefix("10.96.0.5/32")}); err != nil || !slices.Equal(got, step.want) {
			t.Errorf("got %v, %v; want %v", got, err, step.want)
		}
	}
}
