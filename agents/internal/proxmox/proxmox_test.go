package proxmox

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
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
		{status: "stopped", lock: "rollback", want: agent.Changing},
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

// configs answers for each VM with its UUID. The host of one without is dead.
type configs map[string]string

func (c configs) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch uuid := c[path.Base(path.Dir(req.URL.Path))]; {
	case strings.HasSuffix(req.URL.Path, "/resources"):
		fmt.Fprint(w, `{"data":[{"type":"qemu","vmid":100},{"type":"qemu","vmid":101},{"type":"qemu","vmid":102,"template":1},{"type":"lxc","vmid":103}]}`)
	case uuid == "":
		w.WriteHeader(595)
	default:
		fmt.Fprintf(w, `{"data":{"smbios1":"uuid=%s"}}`, uuid)
	}
	return w.Result(), nil
}

func TestAUUIDNamesAVMOnlyIfNoOtherCanHaveIt(t *testing.T) {
	for name, c := range map[string]struct {
		vms  configs
		want string
	}{
		"one VM":                      {configs{"100": "b", "101": "A"}, "101"},
		"none":                        {configs{"100": "b", "101": "c"}, ""},
		"a restored copy":             {configs{"100": "a", "101": "a"}, ""},
		"the original's host is dead": {configs{"101": "a"}, ""},
	} {
		got, err := findByUUID(t.Context(), &client{http: &http.Client{Transport: c.vms}, credentials: http.Header{}}, "a")
		if got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%s: got %q, %v", name, got, err)
		}
	}
}

func TestANumberThatHasGoneToAnotherVMIsNotRead(t *testing.T) {
	c := &client{http: &http.Client{Transport: configs{"100": "b", "status": "any"}}, credentials: http.Header{}}
	if _, err := (&machine{client: c, id: "100", uuid: "a"}).read(t.Context()); err == nil || !strings.Contains(err.Error(), "no longer") {
		t.Errorf("got %v", err)
	}
}

func TestTheLockOfAStoppedVMIsNoObstacle(t *testing.T) {
	if got := (&machine{status: vmStatus{Status: "stopped", Lock: "backup"}}).Identity(); got.Lock != "" {
		t.Errorf("got %v", got)
	}
}
