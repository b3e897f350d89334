// Command vcenter is VMware's simulator vcsim, with VMs that are wired to the real nodes of test/kit/rig.
//
//	vcenter serve URL SOCKET PEM UUID...   serves one VM for each UUID, at the address and with the credentials of the URL
//	vcenter suspend URL UUID               suspends a VM, as an administrator would
//
// The file PEM has the server's certificate and key.
// Before a VM changes its power state, serve posts /UUID/off, on, suspend or resume to the unix socket.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"syscall"

	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	usage := errors.New("write serve URL SOCKET PEM UUID..., or suspend URL UUID")
	if len(args) < 3 {
		return usage
	}
	switch address, err := url.Parse(args[1]); {
	case err != nil:
		return err
	case args[0] == "serve" && len(args) > 4:
		return serve(ctx, address, args[2], args[3], args[4:])
	case args[0] == "suspend":
		return suspend(ctx, address, args[2])
	}
	return usage
}

func serve(ctx context.Context, address *url.URL, socket, pemFile string, uuids []string) error {
	certificate, err := tls.LoadX509KeyPair(pemFile, pemFile)
	if err != nil {
		return fmt.Errorf("reading the certificate: %w", err)
	}
	model := simulator.VPX()
	model.Host, model.Machine = 0, len(uuids)
	defer model.Remove()
	if err := model.Create(); err != nil {
		return fmt.Errorf("creating the inventory: %w", err)
	}
	for i, entity := range model.Map().All("VirtualMachine") {
		vm := entity.(*simulator.VirtualMachine)
		vm.Config.Uuid, vm.Summary.Config.Uuid = uuids[i], uuids[i]
	}
	model.Map().Handler = func(call *simulator.Context, method *simulator.Method) (mo.Reference, types.BaseMethodFault) {
		if path := changeOf(call, method); path != "" {
			if err := post(ctx, socket, path); err != nil {
				return nil, &types.SystemError{Reason: err.Error()}
			}
		}
		return nil, nil
	}
	model.Service.Listen, model.Service.TLS = address, &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{certificate}}
	defer model.Service.NewServer().Close()
	fmt.Println("Serving")
	<-ctx.Done()
	return nil
}

// changeOf returns what a call does to a machine, as a path, or "".
func changeOf(call *simulator.Context, method *simulator.Method) (path string) {
	change := map[string]string{"PowerOffVM_Task": "off", "PowerOnVM_Task": "on", "SuspendVM_Task": "suspend"}[method.Name]
	vm, isVM := call.Map.Get(method.This).(*simulator.VirtualMachine)
	if change == "" || !isVM {
		return ""
	}
	call.WithLock(vm, func() {
		if change == "on" && vm.Runtime.PowerState == types.VirtualMachinePowerStateSuspended {
			change = "resume"
		}
		path = "/" + vm.Config.Uuid + "/" + change
	})
	return path
}

func post(ctx context.Context, socket, path string) error {
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://machines"+path, nil)
	if err != nil {
		return err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("posting %s: %s", path, response.Status)
	}
	return errors.Join(err, response.Body.Close())
}

func suspend(ctx context.Context, address *url.URL, uuid string) error {
	client, err := govmomi.NewClient(ctx, address, true)
	if err != nil {
		return fmt.Errorf("logging in: %w", err)
	}
	vm, err := object.NewSearchIndex(client.Client).FindByUuid(ctx, nil, uuid, true, nil)
	if vm == nil {
		return errors.Join(fmt.Errorf("VM %s is not found", uuid), err)
	}
	task, err := object.NewVirtualMachine(client.Client, vm.Reference()).Suspend(ctx)
	if err != nil {
		return fmt.Errorf("suspending VM %s: %w", uuid, err)
	}
	return task.Wait(ctx)
}
