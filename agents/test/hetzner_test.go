//go:build integration && linux

package test

import (
	"encoding/json"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"
	"github.com/hetznercloud/hcloud-go/v2/hcloud/schema"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// fakeHetzner answers with the types and constants of Hetzner's own client.
type fakeHetzner struct {
	cell
	rig *rig
	// actionsFail is true if a request is accepted, and then fails.
	actionsFail atomic.Bool
}

func newHetzner(r *rig) simulator {
	r.values = map[string]string{agentspec.Endpoint: "https://" + r.address + "/v1", agentspec.Token: secret, agentspec.Plug: "42"}
	r.identity = agentspec.Report{ProviderID: "hcloud://42", Addresses: []string{"192.0.2.1", "2001:db8::1", "10.0.0.2"}}
	return &fakeHetzner{rig: r}
}

func (f *fakeHetzner) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	send := func(code int, body any) {
		encoded, _ := json.Marshal(body)
		reply(w, code, "%s", encoded)
	}
	refuse := func(code int, why hcloud.ErrorCode) {
		send(code, schema.ErrorResponse{Error: schema.Error{Code: string(why), Message: "refused"}})
	}
	status, exists := map[state]hcloud.ServerStatus{
		on: hcloud.ServerStatusRunning, off: hcloud.ServerStatusOff, stopping: hcloud.ServerStatusStopping,
		suspended: hcloud.ServerStatusMigrating, hostDead: hcloud.ServerStatusUnknown,
	}[f.get()]
	route := req.Method + " " + req.URL.Path
	next, switches := map[string]state{"POST /v1/servers/42/actions/poweron": on, "POST /v1/servers/42/actions/poweroff": off}[route]
	switch {
	case req.Header.Get("Authorization") != "Bearer "+secret:
		refuse(http.StatusUnauthorized, hcloud.ErrorCodeUnauthorized)
	case route == "GET /v1/servers/42" && exists:
		server := schema.Server{ID: 42, Status: string(status), PrivateNet: []schema.ServerPrivateNet{{IP: "10.0.0.2"}}}
		server.PublicNet.IPv4.IP, server.PublicNet.IPv6.IP = "192.0.2.1", "2001:db8::/64"
		send(http.StatusOK, schema.ServerGetResponse{Server: server})
	case route == "GET /v1/actions/7":
		action := schema.Action{ID: 7, Status: string(hcloud.ActionStatusRunning)}
		if f.actionsFail.Load() {
			action.Status, action.Error = string(hcloud.ActionStatusError), &schema.ActionError{Code: "action_failed", Message: "Action failed"}
		}
		send(http.StatusOK, schema.ActionGetResponse{Action: action})
	case !switches, !exists:
		refuse(http.StatusNotFound, hcloud.ErrorCodeNotFound)
	case f.rig.readOnly.Load():
		refuse(http.StatusForbidden, hcloud.ErrorCodeForbidden)
	case f.get() == stopping, f.get() == suspended:
		refuse(http.StatusLocked, hcloud.ErrorCodeLocked)
	default:
		if f.get() != hostDead && !f.actionsFail.Load() {
			f.set(next)
		}
		send(http.StatusCreated, schema.ActionGetResponse{Action: schema.Action{ID: 7, Status: string(hcloud.ActionStatusRunning)}})
	}
}

func TestHetznerNamesAnActionThatFails(t *testing.T) {
	r := newRig(t, agentspec.Hetzner)
	r.simulator.(*fakeHetzner).actionsFail.Store(true)
	r.expect("off", fails, "action_failed")
}
