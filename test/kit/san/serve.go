package san

import (
	"context"
	"net/rpc"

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
	s.ServeHost(server)
	return s.Err
}
