package nodemonitor

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A write that the kernel has handed to TCP outlives a forced unmount. The socket retransmits it, also after it was
// closed, and the server carries it out once the path is back.

// addUnsentData names a stuck connection as the leftover of each volume that has no other and may have used it. It comes
// last, because until then the volume's filesystem can queue more.
func (h *host) addUnsentData(leftovers map[volume.Handle]string) error {
	stuckPeers := sync.OnceValues(h.stuckPeers)
	for handle, why := range leftovers {
		if why != "" {
			continue
		}
		remotes := h.known.remotesOf(handle)
		if len(remotes) == 0 {
			continue
		}

		peers, err := stuckPeers()
		if errors.Is(err, fs.ErrPermission) {
			leftovers[handle] = "the monitor may not read the connections of all processes: " + kernelError(err)
			continue
		}
		if err != nil {
			return err
		}

		for _, peer := range peers {
			if slices.ContainsFunc(remotes, func(r remote) bool { return r.mayBeAt(peer) }) {
				leftovers[handle] = fmt.Sprintf("the node's connection to %s has unsent data, which may be a write to the volume", peer)
				break
			}
		}
	}
	return nil
}

// remote is the storage to which a filesystem's sockets may lead. A plain disk has the zero value.
type remote struct {
	isShare, isCeph bool
	// server is what an NFS or SMB mount names. Its port is 0 if the mount names none.
	server netip.AddrPort
}

// anyRemote stands for a volume that this process has never seen.
var anyRemote = remote{isShare: true, isCeph: true}

// remoteOf must be called while the target is mounted: afterwards, a device no longer shows what it was built on.
func remoteOf(t target, object sysfsObject) remote {
	switch {
	case mappedImage(object.dir) != "", t.mount != nil && strings.Contains(t.mount.FSType, "ceph"):
		return remote{isCeph: true}
	case strings.HasPrefix(filepath.Base(object.dir), "loop"):
		return remote{isShare: true} // its file may be on one
	case object.isBlock, t.mount == nil:
		return remote{}
	}

	options := map[string]string{}
	for option := range strings.SplitSeq(t.mount.VFSOptions, ",") {
		name, value, _ := strings.Cut(option, "=")
		options[name] = value
	}
	address, _ := netip.ParseAddr(options["addr"])
	port, _ := strconv.ParseUint(options["port"], 10, 16)
	return remote{isShare: true, server: netip.AddrPortFrom(address.WithZone("").Unmap(), uint16(port))}
}

// mayBeAt counts the standard ports on any machine. With pNFS, trunking or a proxy, a share also writes to addresses that
// its mount does not name.
func (r remote) mayBeAt(peer netip.AddrPort) bool {
	const nfs, smb, lustre, firstOfCeph, lastOfCeph = 2049, 445, 988, 6800, 7568

	port := peer.Port()
	isServer := peer.Addr() == r.server.Addr() && (r.server.Port() == port || r.server.Port() == 0)
	isPortOfShare := port == nfs || port == smb || port == lustre
	isPortOfCeph := port >= firstOfCeph && port <= lastOfCeph
	return isServer || r.isShare && isPortOfShare || r.isCeph && isPortOfCeph
}
