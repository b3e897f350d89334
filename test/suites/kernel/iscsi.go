package main

import (
	"os"
	"path/filepath"
	"uuid"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

// diskSize leaves room for XFS's log.
const diskSize = 32 << 20

// multipathConf gives a disk of the model "retry-X" a map with no_path_retry X, and other disks none.
const multipathConf = `
blacklist {
	device {
		vendor TEST
		product single
	}
}
devices {
	device {
		vendor TEST
		product retry-queue
		no_path_retry queue
	}
	device {
		vendor TEST
		product retry-fail
		no_path_retry fail
	}
	device {
		vendor TEST
		product retry-18
		no_path_retry 18
	}
}
defaults {
	find_multipaths yes
}
`

// diskRule gives multipathd what it needs. Debian's rules start several programs for each event.
const diskRule = `KERNEL=="sd*", ENV{ID_SERIAL}="$attr{device/wwid}", ENV{ID_WWN}="$attr{device/wwid}"`

// iscsi is a disk with one path. The settings override those of Debian's iscsid.conf.
func iscsi(settings ...string) step {
	return func(t *trial) {
		t.serveLUN("single")
		t.source = t.login(t.newPortal(), settings)
	}
}

// multipath is a map over two paths, which multipathd makes and runs.
func multipath(noPathRetry string, settings ...string) step {
	return func(t *trial) {
		t.serveLUN("retry-" + noPathRetry)
		first := t.login(t.newPortal(), settings)
		second := t.login(t.newPortal(), settings)
		name := filepath.Base(t.AwaitFile("/sys/block/"+filepath.Base(first)+"/holders/*", nil))
		t.AwaitFile("/sys/block/"+name+"/slaves/"+filepath.Base(second), nil)
		t.Await("the map to resume", func() bool { return t.Read("/sys/block/"+name+"/dm/suspended") == "0" })
		t.source = "/dev/" + name
	}
}

func (t *trial) iqn() string { return "iqn.2026-01.test:" + t.Name }

// lunLink maps the disk. It is not LUN 0, for which the target serves a dummy once it is unmapped.
func (t *trial) lunLink() string { return guestos.LUNLink(t.iqn(), 1) }

// newFile makes a sparse file on the storage system.
func (t *trial) newFile(suffix string) string {
	file := filepath.Join(guestos.StorageDir, t.Name+suffix)
	t.Write(file, "")
	t.Check(os.Truncate(file, diskSize))
	return file
}

func (t *trial) serveLUN(model string) {
	t.backing = t.newFile(".img")
	store := t.NewBackstore(guestos.Backstore{File: t.backing, Size: diskSize, Serial: uuid.New().String(), Vendor: "TEST", Product: model})
	t.Mkdir(filepath.Dir(t.lunLink()))
	t.Symlink(store, t.lunLink())
	t.EnableTarget(t.iqn())
}

func (t *trial) newPortal() string {
	address := t.newPath()
	t.AddPortal(t.iqn(), address)
	return address
}

// login returns the new disk's device file.
func (t *trial) login(address string, settings []string) string {
	session := t.Login(t.iqn(), address, settings...)
	disk := filepath.Base(t.AwaitFile(session+"/device/target*/*/block/*", nil))
	t.disks = append(t.disks, disk)
	return t.AwaitDevice(disk)
}

// otherHost logs in to the disk under another initiator name.
func otherHost(t *trial) {
	t.login(t.newPortal(), []string{"iface.initiatorname = iqn.2026-01.test:other"})
}

// Types of persistent reservations.
const (
	writeExclusive  = 1
	exclusiveAccess = 3
)

// reserve has the other host reserve the disk.
func reserve(kind int) step {
	return func(t *trial) {
		t.Exec("sg_persist --out --register --param-sark=b /dev/%s", t.disks[1])
		t.Exec("sg_persist --out --reserve --param-rk=b --prout-type=%d /dev/%s", kind, t.disks[1])
	}
}

func unmapLUN(t *trial)   { t.Remove(t.lunLink()) }
func deleteDisk(t *trial) { t.Write("/sys/block/"+t.disks[0]+"/device/delete", "1") }

func (t *trial) mapName() string { return t.Read("/sys/block/" + filepath.Base(t.source) + "/dm/name") }

func disableQueueing(t *trial) { t.Exec("multipathd disablequeueing map %s", t.mapName()) }
