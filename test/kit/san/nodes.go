package san

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

// Mount asks for a disk to be mounted at its Dir.
type Mount struct {
	Disk
	ReadOnly bool
}

// nodes does the work of an iSCSI driver's node plugins.
type nodes struct {
	ctx   context.Context
	array *array
	// busy has the disks with an operation in progress. An unmount that hangs has already left the mount table,
	// so a second one would succeed.
	busy sync.Map

	mu sync.Mutex
	// hosts are the SCSI hosts of each node, one for each session.
	hosts map[string][]string
}

func (n *nodes) exclusively(d Disk, operation func(*guestos.Script)) error {
	if _, busy := n.busy.LoadOrStore(d, true); busy {
		return fmt.Errorf("an operation on volume %s is in progress on %s", d.Volume, d.Node)
	}
	defer n.busy.Delete(d)
	s := &guestos.Script{Ctx: n.ctx, Name: d.Node}
	operation(s)
	return s.Err
}

// Mount serves SAN.Mount.
func (n *nodes) Mount(m Mount, _ *bool) error {
	portals, lun := n.array.locate(m.Disk)
	if lun == 0 {
		return fmt.Errorf("volume %s is not mapped to %s", m.Volume, m.Node)
	}
	return n.exclusively(m.Disk, func(s *guestos.Script) {
		if isMounted(s, m.Disk) {
			return
		}
		for _, host := range n.login(s, m.Node, portals) {
			s.Write("/sys/class/scsi_host/"+host+"/scan", fmt.Sprintf("0 0 %d", lun))
		}
		var dir string
		s.Await("the map of "+m.Volume, func() bool {
			var paths []string
			dir, paths = findMap(s, m.Disk)
			return len(paths) == pathsPerNode && s.Read(dir+"/dm/suspended") == "0"
		})
		var flags uintptr
		if m.ReadOnly {
			flags = unix.MS_RDONLY
		}
		s.Mount(s.AwaitDevice(filepath.Base(dir)), s.Mkdir(m.Dir()), "ext4", flags, "")
	})
}

// login returns the node's SCSI hosts. The sessions outlast the volumes, as on a node that has others.
func (n *nodes) login(s *guestos.Script, node string, portals []string) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, address := range portals[len(n.hosts[node]):] {
		// Without pings, a busy host does not end a session.
		session, err := filepath.EvalSymlinks(s.Login(targetOf(node), address, "iface.initiatorname = iqn.2026-01.test:"+node,
			"node.conn[0].timeo.noop_out_interval = 0", "node.conn[0].timeo.noop_out_timeout = 0") + "/device")
		if s.Check(err); s.Err == nil {
			n.hosts[node] = append(n.hosts[node], filepath.Base(filepath.Dir(session)))
		}
	}
	return n.hosts[node]
}

// Unmount serves SAN.Unmount.
func (n *nodes) Unmount(d Disk, _ *bool) error {
	return n.exclusively(d, func(s *guestos.Script) {
		if isMounted(s, d) {
			s.Checkf(unix.Unmount(d.Dir(), 0), "unmounting %s", d.Dir())
		}
		dir, paths := findMap(s, d)
		if dir == "" {
			return
		}
		s.Exec("multipathd del map %s", d.WWID())
		for _, path := range paths {
			s.Write("/sys/block/"+filepath.Base(path)+"/device/delete", "1")
		}
	})
}

// Run serves SAN.Run.
func (n *nodes) Run(line string, output *string) error {
	s := &guestos.Script{Ctx: n.ctx, Name: "administrator"}
	*output = s.Exec("%s", line)
	return s.Err
}

func isMounted(s *guestos.Script, d Disk) bool {
	return strings.Contains(s.Read("/proc/mounts"), " "+d.Dir()+" ")
}

// findMap returns the directories in sysfs of a disk's multipath map and of its paths, if it has a map.
func findMap(s *guestos.Script, d Disk) (dir string, paths []string) {
	dirs, _ := filepath.Glob("/sys/block/dm-*") // the patterns are valid
	for _, dir := range dirs {
		if s.Read(dir+"/dm/name") == d.WWID() {
			paths, _ = filepath.Glob(dir + "/slaves/*")
			return dir, paths
		}
	}
	return "", nil
}
