package guestos

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const lioDir = "/sys/kernel/config/target"

// Backstore is a file that the kernel's target serves as a disk.
type Backstore struct {
	File                    string
	Size                    int
	Serial, Vendor, Product string
}

// NewBackstore returns the directory to which a LUNLink can point.
func (s *Script) NewBackstore(b Backstore) string {
	dir := lioDir + "/core/fileio_0/" + b.Serial
	s.Set(dir, fmt.Sprintf("control=fd_dev_name=%s,fd_dev_size=%d", b.File, b.Size), "enable=1",
		"wwn/vpd_unit_serial="+b.Serial, "wwn/vendor_id="+b.Vendor, "wwn/product_id="+b.Product)
	return dir
}

func portalGroup(iqn string) string { return lioDir + "/iscsi/" + iqn + "/tpgt_1" }

// LUNLink is the symbolic link that maps a backstore to a LUN of a target.
func LUNLink(iqn string, lun int) string {
	return fmt.Sprintf("%s/lun/lun_%d/disk", portalGroup(iqn), lun)
}

// EnableTarget lets any initiator log in to a target, and write.
func (s *Script) EnableTarget(iqn string) {
	s.Set(portalGroup(iqn), "attrib/authentication=0", "attrib/generate_node_acls=1", "attrib/cache_dynamic_acls=1",
		"attrib/demo_mode_write_protect=0", "enable=1")
}

// AddPortal has a target listen at an address.
func (s *Script) AddPortal(iqn, address string) {
	s.Mkdir(portalGroup(iqn) + "/np/" + address + ":3260")
}

const mapRule = `
KERNEL=="dm-*", ENV{DM_NAME}="$attr{dm/name}", ENV{DM_UUID}="$attr{dm/uuid}"
`

// StartInitiator starts udevd, multipathd and iscsid. diskRule is the udev rule that identifies a disk.
func (s *Script) StartInitiator(multipathConf, diskRule string) {
	s.Set("/etc", "multipath.conf="+multipathConf, "udev/rules.d/50-storage.rules="+diskRule+mapRule,
		"iscsi/iscsid.conf=", "iscsi/initiatorname.iscsi=InitiatorName=iqn.2026-01.test:node\n")
	s.Mkdir("/run/lock/iscsi")
	udevd := s.Command("udevadm")
	udevd.Args[0] = "systemd-udevd"
	s.Start(udevd)
	s.AwaitFile("/run/udev/control", nil)
	s.Start(s.Command("multipathd -d -s"))
	s.Start(s.Command("iscsid --foreground"))
	s.Await("iscsid", func() bool { return strings.Contains(s.Read("/proc/net/unix"), "@ISCSIADM_ABSTRACT_NAMESPACE") })
}

// Login returns the new session's directory in sysfs. The settings override those of Debian's iscsid.conf.
func (s *Script) Login(iqn, address string, settings ...string) string {
	record := append([]string{
		"node.name = " + iqn, "node.tpgt = 1", "iface.iscsi_ifacename = default", "iface.transport_name = tcp",
		"node.conn[0].address = " + address, "node.conn[0].port = 3260",
		"node.conn[0].timeo.noop_out_interval = 5", "node.conn[0].timeo.noop_out_timeout = 5", "node.session.timeo.replacement_timeout = 120",
	}, settings...)
	s.Write(fmt.Sprintf("/etc/iscsi/nodes/%s/%s,3260,1/default", iqn, address), strings.Join(record, "\n")+"\n")
	s.Exec("iscsiadm --mode node --targetname %s --portal %s:3260,1 --login", iqn, address)
	connection := s.AwaitFile("/sys/class/iscsi_connection/*", func(dir string) bool { return s.Read(dir+"/persistent_address") == address })
	session, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(connection), "connection"), ":")
	return "/sys/class/iscsi_session/session" + session
}

// AwaitDevice returns the device's file once it can be opened, which is a moment after it appears.
func (s *Script) AwaitDevice(name string) string {
	return s.AwaitFile("/dev/"+name, func(path string) bool {
		device, err := os.Open(path)
		return err == nil && device.Close() == nil
	})
}
