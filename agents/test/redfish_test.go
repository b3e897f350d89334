//go:build integration && linux

package test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// fakeBMC follows gofish's types for DMTF's schemas ComputerSystem and ManagerAccount.
type fakeBMC struct {
	cell
	rig *rig
}

func newRedfish(r *rig) simulator {
	r.values = map[string]string{agentspec.IP: r.address, agentspec.Username: username, agentspec.Password: secret}
	r.identity.UUID = machineUUID
	return &fakeBMC{rig: r}
}

func (f *fakeBMC) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	user, password, _ := req.BasicAuth()
	power, exists := map[state]string{on: "On", off: "Off", stopping: "PoweringOff", suspended: "Paused"}[f.get()]
	switch route := req.Method + " " + strings.TrimPrefix(req.URL.Path, "/redfish/v1"); {
	case f.get() == hostDead:
		panic(http.ErrAbortHandler)
	case route == "GET /":
		reply(w, http.StatusOK, `{"UUID":"92384634-2938-2342-8820-489239905423","Systems":{"@odata.id":"/redfish/v1/Systems"}}`)
	case user != username, password != secret:
		w.WriteHeader(http.StatusUnauthorized)
	case route == "GET /Systems":
		reply(w, http.StatusOK, `{"Members":[{"@odata.id":"/redfish/v1/Systems/1"}]}`)
	case route == "GET /Systems/1" && exists:
		reply(w, http.StatusOK, `{"UUID":%q,"PowerState":%q,"Actions":{"#ComputerSystem.Reset":{"target":"/redfish/v1/Systems/1/Actions/ComputerSystem.Reset",
			"ResetType@Redfish.AllowableValues":["On","ForceOff","GracefulShutdown"]}}}`, machineUUID, power)
	case route == "POST /Systems/1/Actions/ComputerSystem.Reset":
		w.WriteHeader(f.reset(req))
	case route == "GET /AccountService/Accounts":
		reply(w, http.StatusOK, `{"Members":[{"@odata.id":"/redfish/v1/AccountService/Accounts/1"},{"@odata.id":"/redfish/v1/AccountService/Accounts/2"}]}`)
	case route == "GET /AccountService/Accounts/1":
		w.WriteHeader(http.StatusForbidden)
	case route == "GET /AccountService/Accounts/2":
		reply(w, http.StatusOK, `{"UserName":%q,"RoleId":%q}`, username, map[bool]string{false: "Operator", true: "ReadOnly"}[f.rig.readOnly.Load()])
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

func (f *fakeBMC) reset(req *http.Request) (code int) {
	var body struct{ ResetType string }
	json.NewDecoder(req.Body).Decode(&body)
	switch next, known := map[string]state{"On": on, "ForceOff": off, "GracefulShutdown": stopping}[body.ResetType]; {
	case f.rig.readOnly.Load():
		return http.StatusForbidden
	case !known:
		return http.StatusBadRequest
	case next == f.get():
		return http.StatusConflict
	case f.get() != stopping:
		f.set(next)
	}
	return http.StatusNoContent
}

func TestRedfishDoesNotChooseAmongSystems(t *testing.T) {
	r := newRig(t, agentspec.Redfish)
	r.answer("/Systems", http.StatusOK, `{"Members":[{"@odata.id":"/redfish/v1/Systems/1"},{"@odata.id":"/redfish/v1/Systems/2"}]}`)
	r.expect("off", fails, "systems_uri")
	r.expectState(on)
	r.values[agentspec.SystemsURI] = "/redfish/v1/Systems/1"
	r.expect("off", succeeds, "")
}

func TestRedfishNamesItsMachineWhereAccountsAreHidden(t *testing.T) {
	r := newRig(t, agentspec.Redfish)
	r.answer("/Accounts", http.StatusForbidden, "")
	if got := r.expect("identify", succeeds, ""); got.UUID != machineUUID || got.MaySwitch != agentspec.RightUnknown {
		t.Errorf("got %v", got)
	}
}

func TestSSLInsecureAcceptsAnyCertificate(t *testing.T) {
	r := newRig(t, agentspec.Redfish)
	delete(r.values, agentspec.CACert)
	r.values[agentspec.SSLInsecure] = "true"
	r.expect("status", readsOn, "")
}

func TestARedirectToPlainHTTPIsNotFollowed(t *testing.T) {
	r := newRig(t, agentspec.Redfish)
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		http.Redirect(w, req, "http://"+r.address, http.StatusTemporaryRedirect)
		return true
	})
	r.expect("status", fails, "redirects to another address")
}
