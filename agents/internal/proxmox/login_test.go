package proxmox

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// hosts answer a login as their names say. Those that work are the last to answer anything.
type hosts struct{ refusals atomic.Int32 }

func (h *hosts) RoundTrip(req *http.Request) (*http.Response, error) {
	w, isLogin := httptest.NewRecorder(), req.Method == http.MethodPost
	var delay time.Duration
	switch name := req.URL.Hostname(); {
	case name == "works":
		delay = time.Millisecond
	case name == "dead", name == "hangs" && isLogin:
		delay = time.Hour
	case name == "refuses" && isLogin:
		h.refusals.Add(1)
		w.WriteHeader(http.StatusUnauthorized)
		delay = 3 * time.Second
	case name == "fails" && isLogin:
		w.WriteHeader(http.StatusInternalServerError)
	}
	fmt.Fprint(w, `{"data":null}`)
	return w.Result(), agent.Sleep(req.Context(), delay)
}

// logIn runs in virtual time.
func logIn(t *testing.T, user, addresses string) (refusals int32, took time.Duration, err error) {
	synctest.Test(t, func(t *testing.T) {
		cluster, start := &hosts{}, time.Now()
		_, err = Open(t.Context(), agent.Config{HTTP: &http.Client{Transport: cluster}, Values: map[string]string{
			agentspec.IP: addresses, agentspec.Username: user, agentspec.Password: "secret",
		}})
		refusals, took = cluster.refusals.Load(), time.Since(start).Truncate(time.Second)
	})
	return refusals, took, err
}

func TestRefusedLoginsDoNotGrowWithTheHosts(t *testing.T) {
	for addresses, want := range map[string]struct {
		refusals int32
		took     time.Duration
	}{
		"refuses":                               {1, 3 * time.Second},
		"refuses,refuses,refuses":               {2, 3 * time.Second},
		strings.Repeat("refuses,", 15) + "dead": {2, 3 * time.Second},
		"dead,refuses":                          {1, pingTimeout},
	} {
		refusals, took, err := logIn(t, "fence@ad", addresses)
		if refusals != want.refusals || took != want.took || !errors.Is(err, agent.ErrRefused) {
			t.Errorf("%s: got %d refusals in %v and %v, want %+v", addresses, refusals, took, err, want)
		}
	}
}

func TestBrokenHostsDoNotBlockALogin(t *testing.T) {
	for _, c := range []struct {
		user, broken string
		want         time.Duration
	}{
		{"fence@ad", "dead,dead,dead", 0},
		{"fence@ad", "fails,fails,fails", 0},
		{"fence@ad", "refuses", 0},
		{"fence@ad", "hangs", 0},
		{"fence@ad", "hangs,hangs", slotTimeout},
		{"fence@ad", "refuses,hangs", slotTimeout},
		{"root@pam", "refuses,refuses,hangs,hangs", 0},
		{"fence@pve", "refuses,refuses,hangs,hangs", 0},
	} {
		if _, took, err := logIn(t, c.user, c.broken+",works"); err != nil || took != c.want {
			t.Errorf("%+v: got %v after %v", c, err, took)
		}
	}
}
