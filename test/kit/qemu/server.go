package qemu

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/rpc"
	"path/filepath"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
)

// Server is a running guest whose init answers calls on a serial port, with ServeHost of package guestos.
type Server struct {
	machine *process.Process
	client  *rpc.Client
}

// StartServer boots the guest, and waits until it serves. It creates a socket beside the guest's Console.
func StartServer(ctx context.Context, g Guest) (*Server, error) {
	socket := filepath.Join(filepath.Dir(g.Console), "guest.sock")
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", socket)
	if err != nil {
		return nil, fmt.Errorf("listening for the guest: %w", err)
	}
	g.Modules = slices.Concat([]string{"virtio_pci", "virtio_console"}, g.Modules)
	g.Args = slices.Concat(g.Args, []string{"-chardev", "socket,id=host,path=" + socket, "-device", "virtio-serial-pci,max_ports=2", "-device", "virtserialport,chardev=host"})
	machine, err := Start(g)
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	go func() {
		<-machine.Done()
		_ = listener.Close()
	}()
	defer context.AfterFunc(ctx, machine.Kill)()
	conn, err := listener.Accept()
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	if err != nil {
		defer machine.Kill()
		return nil, fmt.Errorf("booting the guest, see %s: %w", g.Console, errors.Join(err, context.Cause(ctx), machine.Err()))
	}
	return &Server{machine: machine, client: rpc.NewClient(conn)}, nil
}

// Stop switches the guest off, which ends the calls that hang.
func (s *Server) Stop() {
	s.machine.Kill()
	_ = s.client.Close()
}

// Call calls a method in the guest. It returns when ctx ends, while the operation goes on in the guest.
func Call[Reply any](ctx context.Context, s *Server, method string, request any) (none Reply, err error) {
	var reply Reply
	select {
	case <-ctx.Done():
		err = context.Cause(ctx)
	case done := <-s.client.Go(method, request, &reply, nil).Done:
		err = done.Error
	}
	if err != nil {
		return none, fmt.Errorf("calling %s in the guest: %w", method, err)
	}
	return reply, nil
}
