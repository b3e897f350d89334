package nodemonitor

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// interfacesIn returns the addresses of a network namespace, by interface.
func interfacesIn(namespace string) (interfaces map[string][]netip.Prefix, err error) {
	file, err := os.Open(namespace)
	if err != nil {
		return nil, fmt.Errorf("opening the node's network namespace: %w", err)
	}
	defer func() { _ = file.Close() }()
	var thread sync.WaitGroup
	thread.Go(func() {
		runtime.LockOSThread() // and never unlocked, so that no other goroutine runs in that namespace
		if err = os.NewSyscallError("setns", unix.Setns(int(file.Fd()), unix.CLONE_NEWNET)); err == nil {
			interfaces, err = listAddresses()
		}
	})
	thread.Wait()
	if err != nil {
		return nil, fmt.Errorf("listing the node's interfaces, which needs a privileged container: %w", err)
	}
	return interfaces, nil
}

// listAddresses asks the kernel once. Package net would ask for all addresses again for each pod's interface.
func listAddresses() (map[string][]netip.Prefix, error) {
	links, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	names := map[int]string{}
	for _, link := range links {
		names[link.Index] = link.Name
	}
	dump, err := syscall.NetlinkRIB(unix.RTM_GETADDR, unix.AF_UNSPEC)
	if err != nil {
		return nil, err
	}
	messages, err := syscall.ParseNetlinkMessage(dump)
	if err != nil {
		return nil, err
	}
	interfaces := map[string][]netip.Prefix{}
	for _, m := range messages {
		if m.Header.Type != unix.RTM_NEWADDR {
			continue
		}
		index, address, err := parseAddress(&m)
		if err != nil {
			return nil, err
		}
		interfaces[names[index]] = append(interfaces[names[index]], address)
	}
	return interfaces, nil
}

func parseAddress(m *syscall.NetlinkMessage) (index int, _ netip.Prefix, _ error) {
	var header unix.IfAddrmsg
	if _, err := binary.Decode(m.Data, binary.NativeEndian, &header); err != nil {
		return 0, netip.Prefix{}, err
	}
	attributes, err := syscall.ParseNetlinkRouteAttr(m)
	byType := map[uint16]netip.Addr{}
	for _, a := range attributes {
		byType[a.Attr.Type], _ = netip.AddrFromSlice(a.Value) // only the two below are addresses
	}
	// On a point-to-point link, IFA_ADDRESS is the peer's.
	return int(header.Index), netip.PrefixFrom(cmp.Or(byType[unix.IFA_LOCAL], byType[unix.IFA_ADDRESS]), int(header.Prefixlen)), err
}
