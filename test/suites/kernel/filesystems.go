package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// ext4 has mkfs' default features, and so errors=continue unless the mount options say otherwise.
func ext4(options ...string) step {
	return func(t *trial) {
		t.Exec("mke2fs -q -t ext4 -b 4096 -N 64 -E nodiscard,lazy_itable_init=0,lazy_journal_init=1 %s", t.source)
		t.fsType, t.options = "ext4", strings.Join(options, ",")
	}
}

func xfs(t *trial) {
	mkfs := t.Command("mkfs.xfs -q -K -s size=4096 -d agcount=2 -l size=8m " + t.source)
	mkfs.Env = append(os.Environ(), "TEST_DIR=1", "TEST_DEV=1", "QA_CHECK_FS=1") // allows a size below 300 MB
	t.Output(mkfs)
	t.fsType = "xfs"
}

func luks(t *trial) {
	t.Write("/run/cryptsetup/key", "not a secret")
	t.Exec("cryptsetup luksFormat -q --key-file /run/cryptsetup/key --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --luks2-metadata-size 16k --luks2-keyslots-size 1m %s", t.source)
	t.Exec("cryptsetup open --key-file /run/cryptsetup/key %s %s", t.source, t.Name)
	t.source = "/dev/mapper/" + t.Name
}

func lvm(t *trial) {
	group := strings.ReplaceAll(t.Name, "-", "_")
	t.Exec("lvm vgcreate --devices %s %s %[1]s", t.source, group)
	t.Exec("lvm lvcreate --devices %s --zero n --wipesignatures n --size 24m --name volume %s", t.source, group)
	t.source = "/dev/mapper/" + group + "-volume"
}

// poolSectors is the first size of a thin pool.
const poolSectors = 4 << 20 / 512

// thin is a volume in a thin pool on loop devices. A full pool queues for 60 s, and then fails writes.
func thin(t *trial) {
	t.disks = []string{t.Exec("losetup --find --show %s", t.newFile(".metadata")), t.Exec("losetup --find --show %s", t.newFile(".img"))}
	t.loadTable("create", t.Name+"-pool", t.poolTable(poolSectors))
	for id, name := range []string{t.Name, t.Name + "-neighbour"} {
		t.Exec("dmsetup message %s-pool 0 create_thin %d", t.Name, id)
		t.loadTable("create", name, fmt.Sprintf("0 %d thin /dev/mapper/%s-pool %d", diskSize/512, t.Name, id))
	}
	t.source = "/dev/mapper/" + t.Name
}

func (t *trial) poolTable(sectors int) string {
	return fmt.Sprintf("0 %d thin-pool %s %s 128 0", sectors, t.disks[0], t.disks[1])
}

func (t *trial) loadTable(verb, name, table string) {
	dmsetup := t.Command("dmsetup " + verb + " " + name)
	dmsetup.Stdin = strings.NewReader(table)
	t.Output(dmsetup)
}

// fillPool has another volume use up the pool.
func fillPool(t *trial) {
	neighbour, err := os.OpenFile("/dev/mapper/"+t.Name+"-neighbour", os.O_WRONLY|os.O_SYNC, 0)
	if t.Check(err); err != nil {
		return
	}
	go func() {
		_, _ = neighbour.Write(make([]byte, poolSectors*512)) // hangs, and may fail
		_ = neighbour.Close()
	}()
	t.Await("the pool to be full", func() bool {
		return strings.Contains(t.Exec("dmsetup status --noflush %s-pool", t.Name), "out_of_data_space")
	})
}

func growPool(t *trial) {
	t.loadTable("reload", t.Name+"-pool", t.poolTable(diskSize/512))
	t.Exec("dmsetup resume %s-pool", t.Name)
}

// recordError has ext4 handle an error as its errors= option says.
func recordError(t *trial) {
	t.Write("/sys/fs/ext4/"+filepath.Base(t.source)+"/trigger_fs_error", "test")
}

// The ioctls FIFREEZE, FITHAW, and FS_IOC_SHUTDOWN with the flag NOLOGFLUSH.
var (
	freeze   = ioctl(0xc0045877, 0)
	thaw     = ioctl(0xc0045878, 0)
	shutDown = ioctl(0x8004587d, 2)
)

func ioctl(request uint, argument int) step {
	return func(t *trial) {
		fd, err := unix.Open(t.stagingPath(), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err == nil {
			err = errors.Join(unix.IoctlSetPointerInt(fd, request, argument), unix.Close(fd))
		}
		t.Checkf(err, "ioctl %#x", request)
	}
}
