//go:build integration && linux

package test

import (
	"crypto/tls"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// fakeBMC follows DMTF's schema ComputerSystem.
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

func TestRedfishNeedsFewRequestsForAFence(t *testing.T) {
	r := newRig(t, agentspec.Redfish)
	var requests atomic.Int32
	r.inject(func(http.ResponseWriter, *http.Request) bool {
		requests.Add(1)
		return false
	})
	for _, want := range []int32{8, 5} {
		r.set(on)
		r.expect("identify", succeeds, "")
		r.expect("off", succeeds, "")
		r.expect("status", readsOff, "")
		if got := requests.Swap(0); got != want {
			t.Errorf("got %d requests with systems_uri=%s, want %d", got, r.values[agentspec.SystemsURI], want)
		}
		r.values[agentspec.SystemsURI] = "/redfish/v1/Systems/1"
	}
}

func TestRedfishCopesWithAnOldBMC(t *testing.T) {
	r := newRig(t, agentspec.Redfish)
	var connections sync.Map
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		if _, reused := connections.LoadOrStore(req.RemoteAddr, true); reused {
			panic(http.ErrAbortHandler)
		}
		if !strings.HasSuffix(req.URL.Path, "/Systems") {
			return false
		}
		reply(w, http.StatusOK, "%s\x00", `{"Members":[{"href":"/redfish/v1/Systems/1"}]}`)
		return true
	})
	r.expect("off", succeeds, "")
	r.expectState(off)
}

func TestSSLInsecureReachesABMCWithOnlyTheRSAKeyExchange(t *testing.T) {
	r := newRig(t, agentspec.Redfish)
	old := httptest.NewUnstartedServer(r.simulator)
	old.TLS = &tls.Config{MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_RSA_WITH_AES_256_GCM_SHA384}}
	r.values[agentspec.IP] = r.start(old)
	r.expect("status", fails, "handshake failure")
	delete(r.values, agentspec.CACert)
	r.values[agentspec.SSLInsecure] = "true"
	r.expect("status", readsOn, "")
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
