package nodemonitor

import (
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestOnlyPossibleSourcesAreReported(t *testing.T) {
	for want, links := range map[string]map[string]string{
		"10.0.0.1 10.244.1.0 10.244.1.1": {"eth0": "10.0.0.1/24 fe80::1/64", "flannel.1": "10.244.1.0/32", "cni0": "10.244.1.1/24", "lo": "127.0.0.1/8"},
		"10.0.0.2":                       {"eth0": "10.0.0.2/24 10.0.0.100/32 10.0.0.101/24", "kube-ipvs0": "10.96.0.1/32", "nodelocaldns": "169.254.20.10/32"},
		"10.0.0.3 10.0.9.3 10.9.0.3":     {"eth0": "10.0.0.3/16 10.0.9.3/24", "lo": "127.0.0.1/8 10.9.0.3/32"},
		"fd00::1 fd00::2":                {"eth0": "fd00::1/64 fd00::2/128"},
	} {
		interfaces := map[string][]netip.Prefix{}
		for name, addresses := range links {
			for address := range strings.FieldsSeq(addresses) {
				interfaces[name] = append(interfaces[name], netip.MustParsePrefix(address))
			}
		}
		if got := strings.Join(sourceAddresses(interfaces), " "); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAddressesOfRBDDevicesAreRead(t *testing.T) {
	h := &host{sys: t.TempDir()}
	files := fstest.MapFS{}
	for i, content := range []string{"192.0.2.1:0/3055", "192.0.2.1:0/17", "[fd00::1]:0/9", "0.0.0.0:0/0"} {
		files[fmt.Sprintf("bus/rbd/devices/%d/client_addr", i)] = &fstest.MapFile{Data: []byte(content + "\n")}
	}
	if err := os.CopyFS(h.sys, files); err != nil {
		t.Fatal(err)
	}
	if got := h.rbdClients(); !slices.Equal(got, []string{"192.0.2.1", "fd00::1"}) {
		t.Errorf("got %v", got)
	}
}

func TestNewAddressIsReported(t *testing.T) {
	run(t, nil, func(s *fixture) {
		s.addresses.Store(&volume.NodeNetwork{Interfaces: []string{"10.244.1.1"}})
		s.sleep(2 * DefaultInterval)
		if got := s.report().Network; !reflect.DeepEqual(got, s.addresses.Load()) {
			t.Errorf("got %+v", got)
		}
	})
}
