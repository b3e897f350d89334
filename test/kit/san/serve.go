package san

import (
	"context"
	"fmt"
	"net/rpc"
	"os"

	"golang.org/x/sys/unix"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

const (
	multipathConfPath = "/etc/multipath.conf"
	// diskRule asks the storage for a disk's identity at each of its events, as Debian's rules do.
	diskRule = `KERNEL=="sd*", ACTION!="remove", IMPORT{program}="/usr/lib/udev/scsi_id --export --whitelisted -d $devnode"`
)

// Serve is the guest's init. It answers the calls of SAN until the host hangs up.
func Serve(ctx context.Context) error {
	s := &guestos.Script{Ctx: ctx, Name: "boot"}
	if s.Boot(); s.Err != nil {
		return s.Err
	}
	s.StartInitiator(s.Read(multipathConfPath)+"\n", diskRule)
	a := &array{ctx: ctx, volumes: map[string]*volume{}, luns: map[Disk]int{}, portals: map[string][]string{}}
	server := rpc.NewServer()
	s.Check(server.RegisterName("array", a))
	s.Check(server.RegisterName("nodes", &nodes{ctx: ctx, array: a, hosts: map[string][]string{}}))
	s.Check(server.RegisterName("files", files{}))
	fd, err := unix.Open(s.AwaitFile("/dev/vport*", nil), unix.O_RDWR|unix.O_CLOEXEC, 0)
	if s.Checkf(err, "opening the port to the host"); s.Err != nil {
		return s.Err
	}
	port := os.NewFile(uintptr(fd), "host")
	// A write waits until the port is connected, whereas a read would find its end.
	if _, err := port.WriteString("\n"); err != nil {
		return fmt.Errorf("greeting the host: %w", err)
	}
	server.ServeConn(port)
	return nil
}
