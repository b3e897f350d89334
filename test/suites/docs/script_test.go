//go:build integration

package docs

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var pythonBlock = regexp.MustCompile("(?s)```python\n(.*?)```")

// fakePlug is a smart plug with Tasmota. A locked one ignores commands.
type fakePlug struct {
	mu     sync.Mutex
	state  string
	locked bool
}

func (p *fakePlug) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.URL.Path != "/cm" || r.URL.Query().Get("password") != "a=b" {
		fmt.Fprint(w, `{"WARNING": "wrong password"}`)
		return
	}
	if state, found := strings.CutPrefix(r.URL.Query().Get("cmnd"), "Power "); found && !p.locked {
		p.state = state
	}
	fmt.Fprintf(w, `{"POWER": %q}`, p.state)
}

func TestExampleAgentKeepsTheContract(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	script := pythonBlock.FindStringSubmatch(pages(t, root)[filepath.Join(root, "docs", "setup", "power", "script.md")])
	if script == nil {
		t.Fatal("docs/setup/power/script.md has no script")
	}
	for _, tc := range []struct {
		before, action, password string
		locked                   bool
		exit                     int
		after                    string
	}{
		{"ON", "status", "a=b", false, 0, "ON"},
		{"OFF", "status", "a=b", false, 2, "OFF"},
		{"OFF", "status", "wrong", false, 1, "OFF"},
		{"ON", "off", "a=b", false, 0, "OFF"},
		{"OFF", "off", "a=b", false, 0, "OFF"},
		{"ON", "off", "wrong", false, 1, "ON"},
		{"ON", "off", "a=b", true, 1, "ON"},
		{"OFF", "on", "a=b", false, 0, "ON"},
	} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			machine := &fakePlug{state: tc.before, locked: tc.locked}
			api := httptest.NewServer(machine)
			defer api.Close()
			cmd := command(t, "python3", "-c", script[1])
			cmd.Env = append(cmd.Environ(), "no_proxy=*")
			cmd.Stdin = strings.NewReader(fmt.Sprintf("ip=%s\npassword=%s\npower_wait=0\naction=%s\n", api.Listener.Addr(), tc.password, tc.action))
			out, err := cmd.CombinedOutput()
			machine.mu.Lock()
			defer machine.mu.Unlock()
			if code := cmd.ProcessState.ExitCode(); code != tc.exit || machine.state != tc.after {
				t.Errorf("exit code %d with the plug %s, want %d and %s: %v: %s", code, machine.state, tc.exit, tc.after, err, out)
			}
		})
	}
}
