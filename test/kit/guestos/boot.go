package guestos

import (
	"errors"
	"net/rpc"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/qemu"
)

// StorageDir has the files that the targets serve.
const StorageDir = "/storage"

// Boot mounts the kernel's filesystems, loads its modules and brings loopback up.
func (s *Script) Boot() {
	if os.Getpid() != 1 || os.Args[0] != qemu.InitPath {
		s.Check(errors.New("only the first process of a guest may set the machine up"))
		return
	}
	s.Check(os.Setenv("PATH", "/usr/sbin:/usr/bin"))
	s.Check(os.Setenv("DM_DISABLE_UDEV", "1")) // udev has no rule that would answer
	for dir, fsType := range map[string]string{"/proc": "proc", "/sys": "sysfs", "/dev": "devtmpfs", "/run": "tmpfs", StorageDir: "tmpfs"} {
		s.Mount(fsType, s.Mkdir(dir), fsType, 0, "")
	}
	s.Mount("", "/", "", unix.MS_SHARED|unix.MS_REC, "")
	s.Mkdir("/etc/target/pr") // where the iSCSI target keeps reservations
	s.loadModules()
	s.Mount("configfs", "/sys/kernel/config", "configfs", 0, "")
	s.Symlink("/run", s.Mkdir("/var")+"/run")
	s.Write("/etc/passwd", "root:x:0:0::/:/usr/bin/dash\n_rpc:x:100:100::/:/usr/bin/dash\n")
	s.Write("/etc/group", "root:x:0:\n")
	s.Write("/etc/nsswitch.conf", "hosts: files\n")
	s.Write("/etc/hosts", "127.0.0.1 localhost guest\n")
	s.Check(unix.Sethostname([]byte("guest")))
	s.startLoopback()
}

// ServeHost answers the calls of qemu.Call until the host hangs up.
func (s *Script) ServeHost(server *rpc.Server) {
	fd, err := unix.Open(s.AwaitFile("/dev/vport*", nil), unix.O_RDWR|unix.O_CLOEXEC, 0)
	if s.Checkf(err, "opening the port to the host"); s.Err != nil {
		return
	}
	port := os.NewFile(uintptr(fd), "host")
	// A write waits until the port is connected, whereas a read would find its end.
	_, err = port.WriteString("\n")
	if s.Checkf(err, "greeting the host"); s.Err == nil {
		server.ServeConn(port)
	}
}

func (s *Script) loadModules() {
	files, _ := filepath.Glob(qemu.GuestModules + "/*") // the pattern is valid
	for _, name := range files {
		fd, err := unix.Open(name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err == nil {
			err = errors.Join(unix.FinitModule(fd, "", 0), unix.Close(fd))
		}
		s.Checkf(err, "loading %s", name)
	}
}

func (s *Script) startLoopback() {
	socket, socketErr := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	request, err := unix.NewIfreq("lo")
	if err = errors.Join(socketErr, err); err == nil {
		request.SetUint16(unix.IFF_UP)
		err = errors.Join(unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, request), unix.Close(socket))
	}
	s.Checkf(err, "bringing loopback up")
}
