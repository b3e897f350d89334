package rig

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
)

const (
	// ordinaryImage is the image that users get. The image ha-sidecar lacks the built-in agents, so that no demo compiles them.
	ordinaryImage = "ha-sidecar-ordinary"
	// vCenterHost is on the nodes' bridge, which has no route out.
	vCenterHost    = "10.96.0.1"
	vCenterAddress = vCenterHost + ":8989"
	vCenterURL     = "https://" + ipmiUser + ":" + IPMIPassword + "@" + vCenterAddress + "/sdk"
)

// vCenter is the program agents/test/vcenter, and the server by which it switches the machines.
type vCenter struct {
	simulator *process.Process
	machines  *http.Server
	// ca is the private CA that has signed its certificate.
	ca []byte
}

func (v *vCenter) stop() error { return errors.Join(v.simulator.Stop(stopTimeout), v.machines.Close()) }

func (r *Rig) startVCenter(ctx context.Context) error {
	socket, pemFile, mux := r.path("vms.sock"), r.path("vcenter.pem"), http.NewServeMux()
	ca, err := writeVCenterCertificate(pemFile)
	if err != nil {
		return fmt.Errorf("making the vCenter's certificate: %w", err)
	}
	args, err := r.vCenterArgs("serve", socket, pemFile)
	if err != nil {
		return err
	}
	for _, m := range r.Machines {
		args = append(args, m.UUID())
		for change, do := range map[string]func(context.Context) error{"off": m.SwitchOff, "on": m.SwitchOn, "suspend": m.pause, "resume": m.resume} {
			mux.HandleFunc("POST /"+m.UUID()+"/"+change, func(w http.ResponseWriter, _ *http.Request) {
				if err := do(context.WithoutCancel(ctx)); err != nil {
					http.Error(w, err.Error(), http.StatusInternalServerError)
				}
			})
		}
	}
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	simulator, err := process.Start(process.Config{Path: "nsenter", Args: args, ReadyText: "Serving"})
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	machines := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	r.vCenter = &vCenter{simulator, machines, ca}
	go func() { _ = machines.Serve(listener) }() // it ends with Close
	select {
	case <-simulator.Ready():
		return nil
	case <-simulator.Done():
		return simulator.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func writeVCenterCertificate(path string) (ca []byte, _ error) {
	chain, key, err := cert.GenerateSelfSignedCertKey(vCenterHost, nil, nil)
	if err != nil {
		return nil, err
	}
	_, ca = pem.Decode(chain) // the server's own certificate comes first
	return ca, os.WriteFile(path, slices.Concat(chain, key), 0o600)
}

// vCenterArgs are those of nsenter.
func (r *Rig) vCenterArgs(command string, arguments ...string) ([]string, error) {
	program, err := Program("vcenter")
	return append([]string{"--net=" + filepath.Join(r.Cluster.Dir(), "network"), program, command, vCenterURL}, arguments...), err
}

// UUID is the system UUID that the machine's kubelet reports, as vSphere spells it.
func (m *Machine) UUID() string {
	id := fmt.Sprintf("%032s", strings.ReplaceAll(m.rig.Node(m.Name).Status.NodeInfo.SystemUUID, "-", ""))
	return strings.Join([]string{id[:8], id[8:12], id[12:16], id[16:20], id[20:]}, "-")
}

// Suspend has the vCenter suspend the machine's VM. Switching it on would resume it, with its mounts.
func (m *Machine) Suspend(ctx context.Context) error {
	args, err := m.rig.vCenterArgs("suspend", m.UUID())
	if err == nil {
		_, err = output(exec.CommandContext(ctx, "nsenter", args...))
	}
	return err
}

func (m *Machine) pause(ctx context.Context) error {
	return errors.Join(m.Freeze(ctx), m.Partition(ctx))
}

func (m *Machine) resume(ctx context.Context) error {
	return errors.Join(m.Reconnect(ctx), m.Thaw(ctx))
}

// VSphereDevices returns each machine's entry for the power file.
func (r *Rig) VSphereDevices() (devices []Device) {
	for _, m := range r.Machines {
		devices = append(devices, Device{Node: m.Name, Agent: "vsphere", Parameters: map[string]string{
			"ip": vCenterAddress, "username": ipmiUser, "password": IPMIPassword, "cacert": "/etc/ha-sidecar/power/ca.crt", "plug": m.UUID(),
		}})
	}
	return devices
}
