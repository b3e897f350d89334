//go:build integration && linux

package test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

func isLogin(req *http.Request) bool {
	return req.Method == http.MethodPost && strings.HasSuffix(req.URL.Path, "/access/ticket")
}

func (r *rig) startSilentHost() (address string) {
	return r.start(httptest.NewUnstartedServer(http.HandlerFunc(hang)))
}

func TestProxmoxLogsInThroughAProxyThatPassesOnlyTheLogin(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.usePassword(directoryUser)
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		blocked := !isLogin(req) && !isLoggedIn(req)
		if blocked {
			w.WriteHeader(http.StatusUnauthorized)
		}
		return blocked
	})
	r.expect("off", succeeds, "")
}

// A password that is changed during a call would otherwise be refused again after each failed read.
func TestProxmoxKeepsItsTicketWhenAReadFails(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.usePassword(directoryUser)
	var logins, reads atomic.Int32
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		if isLogin(req) {
			logins.Add(1)
		}
		lost := strings.HasSuffix(req.URL.Path, "/status/current") && reads.Add(1) == 1
		if lost {
			replyStatusLine(w, 595, "No route to host")
		}
		return lost
	})
	r.expect("off", succeeds, "")
	if got := logins.Load(); got != 1 {
		t.Errorf("got %d logins", got)
	}
}
