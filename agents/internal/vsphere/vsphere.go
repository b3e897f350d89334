// Package vsphere switches a VM through vCenter, or through a host without one.
package vsphere

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/vmware/govmomi/fault"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25"
	"github.com/vmware/govmomi/vim25/methods"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/soap"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

var privileges = []string{"VirtualMachine.Interact.PowerOff", "VirtualMachine.Interact.PowerOn"}

type machine struct {
	client  *vim25.Client
	session string
	vm      *object.VirtualMachine
	// uuid is the one under which vSphere has found the VM.
	uuid string
}

// Open is an agent.Opener.
func Open(ctx context.Context, cfg agent.Config) (agent.Machine, error) {
	transport := soap.NewClient(&url.URL{Scheme: "https", Host: agentspec.Addresses(cfg.Values, "443")[0], Path: vim25.Path}, false)
	transport.Transport, transport.CheckRedirect = cfg.HTTP.Transport, cfg.HTTP.CheckRedirect
	transport.UserAgent = agentspec.Program
	client, err := vim25.NewClient(ctx, transport)
	if err != nil {
		return nil, fmt.Errorf("connecting to vSphere: %w", err)
	}
	login, err := methods.Login(ctx, client, &types.Login{
		This: *client.ServiceContent.SessionManager, UserName: cfg.Values[agentspec.Username], Password: cfg.Values[agentspec.Password],
	})
	if fault.Is(err, &types.InvalidLogin{}) {
		return nil, fmt.Errorf("vSphere %w; check username and password", agent.ErrRefused)
	}
	if err != nil {
		return nil, fmt.Errorf("logging in to vSphere: %w", err)
	}
	m := &machine{client: client, session: login.Returnval.Key}
	if err := m.find(ctx, strings.ToLower(cfg.Values[agentspec.Plug])); err != nil {
		m.Logout(ctx)
		return nil, err
	}
	return m, nil
}

// Logout may fail, since vSphere also ends an idle session.
func (m *machine) Logout(ctx context.Context) {
	_, _ = methods.Logout(ctx, m.client, &types.Logout{This: *m.client.ServiceContent.SessionManager})
}

func (m *machine) find(ctx context.Context, uuid string) error {
	var vms []types.ManagedObjectReference
	for _, spelling := range slices.Compact([]string{uuid, otherByteOrder(uuid)}) {
		found, err := object.NewSearchIndex(m.client).FindAllByUuid(ctx, nil, spelling, true, new(false))
		if err != nil {
			return fmt.Errorf("searching for VM %s: %w", uuid, err)
		}
		for _, vm := range found {
			vms, m.uuid = append(vms, vm.Reference()), spelling
		}
	}
	if err := checkUnique(vms); err != nil {
		return fmt.Errorf("the BIOS UUID %s %w", uuid, err)
	}
	m.vm = object.NewVirtualMachine(m.client, vms[0])
	return nil
}

// checkUnique is needed because a copy of a VM keeps its UUID, and is usually off.
func checkUnique(vms []types.ManagedObjectReference) error {
	switch {
	case len(vms) == 0:
		return errors.New("is not found; check plug, and that the user has a role on the VM")
	case len(vms) > 1:
		return fmt.Errorf("belongs to several VMs, %v; give the copies other UUIDs", vms)
	}
	return nil
}

// otherByteOrder converts between vSphere's spelling and that of a guest with SMBIOS 2.6 or later.
func otherByteOrder(uuid string) string {
	groups := strings.Split(uuid, "-")
	for i, group := range groups[:3] {
		groups[i] = ""
		for pair := range slices.Chunk([]byte(group), 2) {
			groups[i] = string(pair) + groups[i]
		}
	}
	return strings.Join(groups, "-")
}

func (m *machine) Read(ctx context.Context) (agent.Reading, error) {
	var vm mo.VirtualMachine
	if err := m.vm.Properties(ctx, m.vm.Reference(), []string{"runtime.powerState", "runtime.connectionState", "runtime.host"}, &vm); err != nil {
		return agent.Reading{}, fmt.Errorf("reading VM %s: %w", m.uuid, err)
	}
	var host mo.HostSystem
	if vm.Runtime.Host != nil {
		// The VM's own connection state is the proof, so the user needs no role on the host.
		_ = m.vm.Properties(ctx, *vm.Runtime.Host, []string{"runtime.connectionState"}, &host)
	}
	return readingOf(vm.Runtime, host.Runtime.ConnectionState), ctx.Err()
}

// readingOf distrusts the power state of a VM out of reach: it is the last one that vCenter saw.
func readingOf(vm types.VirtualMachineRuntimeInfo, host types.HostSystemConnectionState) agent.Reading {
	as := func(state agent.State) agent.Reading {
		return agent.Reading{State: state, Words: string(vm.PowerState)}
	}
	switch {
	case vm.PowerState == types.VirtualMachinePowerStateSuspended:
		return as(agent.Suspended)
	case vm.ConnectionState != types.VirtualMachineConnectionStateConnected:
		return agent.Reading{Words: string(vm.ConnectionState)}
	case host != "" && host != types.HostSystemConnectionStateConnected:
		return agent.Reading{Words: "on a host that is " + string(host)}
	case vm.PowerState == types.VirtualMachinePowerStatePoweredOff:
		return as(agent.Off)
	case vm.PowerState == types.VirtualMachinePowerStatePoweredOn:
		return as(agent.On)
	}
	return as(agent.Unknown)
}

// SwitchOff also discards the memory of a suspended VM.
func (m *machine) SwitchOff(ctx context.Context) error {
	task, err := m.vm.PowerOff(ctx)
	if err != nil {
		return err
	}
	return task.Wait(ctx)
}

func (m *machine) SwitchOn(ctx context.Context) error {
	task, err := m.vm.PowerOn(ctx)
	if err != nil {
		return err
	}
	return task.Wait(ctx)
}

func (m *machine) Identity() agentspec.Report { return agentspec.Report{UUID: m.uuid} }

func (m *machine) MaySwitch(ctx context.Context) (agentspec.Right, string, error) {
	granted, err := object.NewAuthorizationManager(m.client).HasPrivilegeOnEntity(ctx, m.vm.Reference(), m.session, privileges)
	switch {
	case err != nil, len(granted) != len(privileges):
		return agentspec.RightUnknown, "", err
	case slices.Contains(granted, false):
		return agentspec.RightDenied, "grant " + strings.Join(privileges, " and ") + " on the VM", nil
	}
	return agentspec.RightGranted, "", nil
}
