//go:build integration && linux

package test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	vcsim "github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// vCenter is vcsim, and the faults that it does not make itself.
type vCenter struct {
	http.Handler
	rig       *rig
	objects   *vcsim.Registry
	vm, other *vcsim.VirtualMachine
	// given is the state that the test has set.
	given    cell
	sessions atomic.Int32
}

// oneVCenter is held for a whole test, because vcsim's models share variables.
var oneVCenter sync.Mutex

func newVSphere(r *rig) simulator {
	oneVCenter.Lock()
	r.Cleanup(oneVCenter.Unlock)
	model := vcsim.VPX()
	model.Cluster, model.Portgroup = 0, 0
	r.Cleanup(model.Remove)
	r.must(model.Create())
	model.Service.Listen = &url.URL{Host: "127.0.0.1:0", User: url.UserPassword(username, secret)}
	r.Cleanup(model.Service.NewServer().Close)

	vms := model.Map().All("VirtualMachine")
	v := &vCenter{Handler: model.Service.ServeMux, rig: r, objects: model.Map(), vm: vms[0].(*vcsim.VirtualMachine), other: vms[1].(*vcsim.VirtualMachine)}
	v.vm.Config.Uuid = machineUUID
	v.objects.Handler = v.intercept
	r.values = map[string]string{agentspec.IP: r.address, agentspec.Username: username, agentspec.Password: secret, agentspec.Plug: machineUUID}
	r.identity.UUID = machineUUID
	return v
}

var powerStates = map[state]types.VirtualMachinePowerState{
	on: "poweredOn", stopping: "poweredOn", suspended: "suspended",
	off: "poweredOff", hostDead: "poweredOff", missing: "poweredOff", destroyed: "poweredOff",
}

func (v *vCenter) change(object mo.Reference, f func()) {
	v.objects.WithLock(&vcsim.Context{Map: v.objects}, object, f)
}

func (v *vCenter) set(s state) {
	v.given.set(s)
	v.change(v.vm, func() {
		v.vm.Runtime.PowerState = powerStates[s]
		switch s {
		case hostDead:
			v.vm.Runtime.ConnectionState = types.VirtualMachineConnectionStateDisconnected
		case missing, destroyed:
			v.vm.Config.Uuid = ""
		}
	})
}

func (v *vCenter) get() state {
	var power types.VirtualMachinePowerState
	v.change(v.vm, func() { power = v.vm.Runtime.PowerState })
	for _, s := range []state{v.given.get(), on, off} {
		if powerStates[s] == power {
			return s
		}
	}
	return suspended
}

func (v *vCenter) intercept(_ *vcsim.Context, method *vcsim.Method) (mo.Reference, types.BaseMethodFault) {
	switch {
	case method.Name == "Login":
		v.sessions.Add(1)
	case method.Name == "Logout":
		v.sessions.Add(-1)
	case !strings.HasPrefix(method.Name, "Power"):
	case v.rig.readOnly.Load():
		return nil, &types.NoPermission{}
	case v.given.get() == stopping:
		return nil, &types.TaskInProgress{}
	case v.given.get() == hostDead:
		return nil, &types.HostNotConnected{}
	}
	return nil, nil
}

// ServeHTTP denies a privilege itself, because vcsim grants them all.
func (v *vCenter) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if v.rig.readOnly.Load() && strings.Contains(peekBody(req), "<HasPrivilegeOnEntity ") {
		fmt.Fprintf(w, envelope, `<HasPrivilegeOnEntityResponse xmlns="urn:vim25"><returnval>true</returnval><returnval>false</returnval></HasPrivilegeOnEntityResponse>`)
		return
	}
	v.Handler.ServeHTTP(w, req)
}

const envelope = `<Envelope xmlns="http://schemas.xmlsoap.org/soap/envelope/"><Body>%s</Body></Envelope>`

func TestAnAnswerThatCrashesTheClientIsAnOrdinaryFailure(t *testing.T) {
	r := newRig(t, agentspec.VSphere)
	r.answer("/sdk", http.StatusOK, fmt.Sprintf(envelope, ""))
	r.expect("status", fails, "unexpected answer")
}

func TestVSphereFindsAVMByTheGuestsSpellingOfItsUUID(t *testing.T) {
	r := newRig(t, agentspec.VSphere)
	r.values[agentspec.Plug] = "8FCF0B42-F2A2-54D1-329B-575D9BC5E19C"
	if got := r.expect("identify", succeeds, ""); got.UUID != machineUUID {
		t.Errorf("got %v", got)
	}
}

func TestVSphereDoesNotChooseAmongCopiesAndLeavesNoSession(t *testing.T) {
	r := newRig(t, agentspec.VSphere)
	v := r.simulator.(*vCenter)
	r.expect("status", readsOn, "")
	v.change(v.other, func() { v.other.Config.Uuid = machineUUID })
	r.expect("off", fails, "several VMs")
	r.expectState(on)
	if left := v.sessions.Load(); left != 0 {
		t.Errorf("%d sessions are left", left)
	}
}

func TestVSphereDistrustsAVMOnAHostThatDoesNotRespond(t *testing.T) {
	r := newRig(t, agentspec.VSphere)
	v := r.simulator.(*vCenter)
	r.set(off)
	host := v.objects.Get(*v.vm.Runtime.Host).(*vcsim.HostSystem)
	v.change(host, func() { host.Runtime.ConnectionState = types.HostSystemConnectionStateNotResponding })
	r.expect("status", fails, "notResponding")
}
