package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

const (
	exportsDir = guestos.StorageDir + "/nfs"
	// softMount gives up after about half a minute.
	softMount = "soft,timeo=50,retrans=2"
)

func (g *guest) startNFS(s *guestos.Script) {
	s.Mount("nfsd", "/proc/fs/nfsd", "nfsd", 0, "")
	s.Mount("rpc_pipefs", s.Mkdir("/var/lib/nfs/rpc_pipefs"), "rpc_pipefs", 0, "")
	s.Mount("tmpfs", s.Mkdir(exportsDir), "tmpfs", 0, "")
	s.Set("/var/lib/nfs", "etab=", "rmtab=")
	s.Write("/etc/exports", "")
	s.Mkdir("/run/rpcbind")
	s.Symlink("/usr/sbin", "/sbin") // where mount and umount look for their helpers
	s.Exec("rpcbind")
	s.Exec("exportfs -o rw,fsid=0,no_subtree_check,no_root_squash *:%s", exportsDir)
	s.Exec("rpc.mountd")
	g.startNFSServer(s)
}

func (g *guest) startNFSServer(s *guestos.Script) {
	g.nfsdcld = s.Command("nfsdcld --foreground")
	if s.Start(g.nfsdcld); s.Err != nil {
		return
	}
	// The server gives up on nfsdcld unless that already watches for it.
	s.AwaitFile(fmt.Sprintf("/proc/%d/fdinfo/*", g.nfsdcld.Process.Pid), func(file string) bool { return strings.Contains(s.Read(file), "inotify wd:") })
	s.Exec("rpc.nfsd 8")
}

// nfs is a directory in an export of its own.
func nfs(version, options string) step {
	return func(t *trial) {
		steps(changeFSID, newExport)(t)
		dir, address := t.exportDir()+"/volume", t.newPath()
		t.backing, t.fsType = filepath.Join(dir, dataFile), "nfs"
		t.source, t.options = address+":"+dir, fmt.Sprintf("vers=3,addr=%s,%s,nolock,proto=tcp,mountproto=tcp", address, options)
		if version != "3" {
			t.source, t.options = address+":/"+t.Name+"/volume", fmt.Sprintf("vers=%s,addr=%s,%s,clientaddr=127.0.0.1", version, address, options)
			// Otherwise the client finds that it knows the server, and uses another volume's connection.
			t.Write("/sys/module/nfs/parameters/nfs4_unique_id", t.Name)
		}
	}
}

// changeFSID gives the volume's next export an fsid that no export has had.
func changeFSID(t *trial) { t.fsid = int(t.guest.exports.Add(1)) }

// newExport exports a new filesystem that has the directory "volume". It covers an earlier one at the same path.
func newExport(t *trial) {
	t.Mount("tmpfs", t.Mkdir(t.exportDir()), "tmpfs", 0, "")
	t.Mkdir(t.exportDir() + "/volume")
	export("rw,no_root_squash")(t)
}

// recreateExport keeps the export's paths, and loses the handles of its files.
func recreateExport(t *trial) { steps(unexport, newExport)(t) }

// nfsOnOwnPort is a hard NFS 4.2 mount from a port that the monitor cannot know as one of storage.
func nfsOnOwnPort(t *trial) {
	t.Write("/proc/fs/nfsd/portlist", "tcp 20049")
	nfs("4.2", "hard,port=20049")(t)
}

func (t *trial) exportDir() string { return filepath.Join(exportsDir, t.Name) }

// export exports the volume, or changes the options of its export.
func export(options string) step {
	return func(t *trial) {
		t.Exec("exportfs -o %s,fsid=%d,no_subtree_check *:%s", options, t.fsid, t.exportDir())
	}
}

func unexport(t *trial)        { t.Exec("exportfs -u *:%s", t.exportDir()) }
func removeDirectory(t *trial) { t.Remove(filepath.Dir(t.backing)) }

// private keeps root, and so the monitor, out of the volume.
func private(t *trial) {
	dir := filepath.Dir(t.backing)
	t.Check(os.Chown(dir, 999, 999))
	t.Check(os.Chmod(dir, 0o700))
	export("rw,root_squash")(t)
}

// restartServer stops the server for so many seconds.
func restartServer(seconds int) step {
	return func(t *trial) {
		t.Check(t.guest.nfsdcld.Process.Kill()) // it would spin while the server is stopped
		t.Exec("rpc.nfsd 0")
		at(seconds)(t)
		t.guest.startNFSServer(&t.Script)
	}
}

// fullGracePeriod restarts the server while one of its clients is away, so that it waits for that client.
func fullGracePeriod(t *trial) {
	absent := &trial{Script: guestos.Script{Ctx: t.Ctx, Name: "absent-client"}, guest: t.guest}
	nfs("4.2", "hard")(absent)
	absent.Mount(absent.source, absent.Mkdir("/absent"), absent.fsType, 0, absent.options)
	cut(absent)
	t.Check(absent.Err)
	restartServer(5)(t)
	t.Await("the grace period to end", func() bool { return t.Read("/proc/fs/nfsd/v4_end_grace") == "Y" })
	t.require(time.Since(t.faultAt) > 90*time.Second, "the server has ended its grace period early")
}
