package proxmox

import (
	"errors"
	"net/http"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
)

func TestWhatIsOff(t *testing.T) {
	for _, c := range []struct {
		status, lock, ha, memory string
		want                     agent.State
	}{
		{status: "stopped", want: agent.Off},
		{status: "stopped", lock: "backup", want: agent.Off},
		{status: "stopped", ha: "stopped", want: agent.Off},
		{status: "stopped", ha: "started", want: agent.Changing},
		{status: "stopped", ha: "recovery", want: agent.Changing},
		{status: "stopped", lock: "suspended", want: agent.Hibernated},
		{status: "stopped", lock: "suspending", want: agent.Hibernated},
		{status: "stopped", memory: "local:vm-100-state", want: agent.Hibernated},
		{status: "running", ha: "stopped", want: agent.On},
		{status: "", want: agent.Unknown},
	} {
		if got := readingOf(vmStatus{Status: c.status, Lock: c.lock, HA: haStatus{State: c.ha}}, vmConfig{VMState: c.memory}); got.State != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestOnlyAClusterCanLackQuorum(t *testing.T) {
	for m, want := range map[member]bool{{"cluster", false}: true, {"cluster", true}: false, {"node", false}: false} {
		if got := lacksQuorum([]member{m}); got != want {
			t.Errorf("%v: got %t", m, got)
		}
	}
}

// failOnRequest fails its test if it is used.
type failOnRequest struct{ *testing.T }

func (f failOnRequest) RoundTrip(req *http.Request) (*http.Response, error) {
	f.Errorf("the agent sends %s", req.URL.Path)
	return nil, errors.New("no host")
}

func TestALockedVMGetsNoCommand(t *testing.T) {
	c := &client{http: &http.Client{Transport: failOnRequest{t}}, credentials: http.Header{}}
	for _, lock := range []string{"backup", "snapshot", "migrate"} {
		m := &machine{client: c, status: vmStatus{Lock: lock, HA: haStatus{Managed: true}}}
		if m.SwitchOff(t.Context()) == nil || m.SwitchOn(t.Context()) == nil {
			t.Errorf("a command succeeds with the lock %s", lock)
		}
	}
}
