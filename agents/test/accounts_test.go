//go:build integration && linux

package test

import (
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// The leader paces calls, and cannot see their requests. These tests hold the agents to what it assumes of a call.

var allActions = []string{agentspec.ActionIdentify, agentspec.ActionStatus, agentspec.ActionOff, agentspec.ActionOn}

// lockOutAfter refuses every request once so many have had the secrets of spoilSecrets.
func (r *rig) lockOutAfter(limit int) {
	var failures atomic.Int64
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		if failures.Load() >= int64(limit) {
			reply(w, http.StatusUnauthorized, "{}")
			return true
		}
		_, password, _ := req.BasicAuth()
		if strings.Contains(password+req.Header.Get("Authorization")+peekBody(req), spoiledMarker) {
			failures.Add(1)
		}
		return false
	})
}

func TestAWrongPasswordIsTriedOnceInACallToOneAddress(t *testing.T) {
	forAll(t, func(r *rig) {
		if r.platform == agentspec.Proxmox {
			r.usePassword(username)
		}
		r.lockOutAfter(len(allActions) + 1)
		right := maps.Clone(r.values)
		spoilSecrets(r)
		wrong := r.values
		for _, action := range allActions {
			r.expect(action, fails, "refuses the credentials")
		}
		r.values = right
		r.expect("status", readsOn, "")

		r.Log("One more failure locks the account.")
		r.values = wrong
		r.expect("status", fails, "refuses the credentials")
		r.values = right
		r.expect("status", fails, "")
	})
}

func TestADirectorysWrongPasswordIsTriedTwiceInACallToProxmox(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.usePassword(directoryUser)
	r.values[agentspec.IP] = strings.Repeat(r.address+",", 4) + r.startSilentHost()
	r.lockOutAfter(5) // the leader repeats a refused call once before it pauses
	right := maps.Clone(r.values)
	spoilSecrets(r)
	for range 2 {
		if !r.expect("status", fails, "refuses the credentials").Refused {
			r.Error("the failed login is not reported")
		}
	}
	r.values = right
	r.expect("off", succeeds, "")
}

// limitRequests gives the account a quota, and fails the test beyond it. EC2 has one quota for each kind of request.
func (r *rig) limitRequests(quota int) {
	var mu sync.Mutex
	used := map[string]int{}
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		form, _ := url.ParseQuery(peekBody(req))
		kind := form.Get("Action")
		mu.Lock()
		defer mu.Unlock()
		if used[kind]++; used[kind] <= quota {
			return false
		}
		r.Errorf("%s %s%s exceeds the quota of %d", req.Method, req.URL.Path, kind, quota)
		reply(w, http.StatusTooManyRequests, "{}")
		return true
	})
}

func TestACallUsesNoMoreOfAQuotaThanTheLeaderCounts(t *testing.T) {
	for _, platform := range []string{agentspec.Hetzner, agentspec.AWS} {
		t.Run(platform, func(t *testing.T) {
			r := newRig(t, platform)
			for _, action := range allActions {
				r.limitRequests(agentspec.MaxRequests(action, 0))
				r.expect(action, succeeds, "")
			}
		})
	}
}
