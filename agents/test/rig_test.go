//go:build integration && linux

package test

import (
	"bufio"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const (
	bin = "../../bin/"
	// Every secret has the marker, which no output may have.
	marker      = "hunter2"
	username    = "fence@pve"
	secret      = marker + `a&"<=%` + marker + "b"
	machineUUID = "420bcf8f-a2f2-d154-329b-575d9bc5e19c"
)

// state is the true state of a simulated machine.
type state string

const (
	on        state = "on"
	off       state = "off"
	stopping  state = "stopping"
	suspended state = "suspended"
	missing   state = "missing"
	hostDead  state = "host dead"
	destroyed state = "destroyed"
)

// simulator is a platform's API with one machine, which is on at first.
type simulator interface {
	http.Handler
	set(state)
	get() state
}

var simulators = map[string]func(*rig) simulator{
	agentspec.Redfish: newRedfish,
	agentspec.Proxmox: newProxmox,
	agentspec.VSphere: newVSphere,
	agentspec.Hetzner: newHetzner,
	agentspec.AWS:     newAWS,
}

// cell holds the state of a fake's machine.
type cell struct{ value atomic.Value }

func (c *cell) set(s state) { c.value.Store(s) }

func (c *cell) get() state {
	if s, ok := c.value.Load().(state); ok {
		return s
	}
	return on
}

// fault sees each request before the simulator, and returns true if it has answered.
type fault func(http.ResponseWriter, *http.Request) bool

// rig is a simulator behind TLS with a private CA, and an entry for it.
type rig struct {
	*testing.T
	simulator
	platform, address string
	values            map[string]string
	env               []string
	// identity is what the agent must name.
	identity agentspec.Report
	readOnly atomic.Bool
	fault    atomic.Pointer[fault]
	// whenWaiting is called once the agent waits for its machine. Without it, the agent is ended then.
	whenWaiting func()
}

func newRig(t *testing.T, platform string) *rig {
	t.Parallel()
	r := &rig{T: t, platform: platform}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if f := r.fault.Load(); f == nil || !(*f)(w, req) {
			r.ServeHTTP(w, req)
		}
	}))
	r.address = server.Listener.Addr().String()
	r.simulator = simulators[platform](r)
	r.start(server)
	r.values[agentspec.CACert] = r.file(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	return r
}

func forAll(t *testing.T, test func(*rig)) {
	for _, platform := range agentspec.Names() {
		t.Run(platform, func(t *testing.T) { test(newRig(t, platform)) })
	}
}

func (r *rig) start(server *httptest.Server) (address string) {
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	r.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func (r *rig) inject(f fault) { r.fault.Store(&f) }

// answer replaces the reply to the paths with that end.
func (r *rig) answer(suffix string, code int, body string) {
	r.inject(func(w http.ResponseWriter, req *http.Request) bool {
		if !strings.HasSuffix(req.URL.Path, suffix) {
			return false
		}
		reply(w, code, "%s", body)
		return true
	})
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) file(content []byte) string {
	path := filepath.Join(r.TempDir(), "file")
	r.must(os.WriteFile(path, content, 0o600))
	return path
}

// outcome is how a call ends.
type outcome string

const (
	succeeds outcome = "succeeds"
	readsOn          = succeeds
	readsOff outcome = "reads off"
	fails    outcome = "fails"
	waits    outcome = "waits"
)

// environment keeps AWS's libraries from this machine's files and from the metadata service.
var environment = []string{"AWS_EC2_METADATA_DISABLED=true", "AWS_CONFIG_FILE=/dev/null", "AWS_SHARED_CREDENTIALS_FILE=/dev/null", "HOME=/nonexistent"}

func (r *rig) run(action string) (got outcome, output string) {
	input := "action=" + action + "\n"
	for name, value := range r.values {
		input += name + "=" + value + "\n"
	}
	cmd := exec.CommandContext(r.Context(), bin+agentspec.Program, r.platform)
	cmd.Stdin, cmd.Env = strings.NewReader(input), append(r.env, environment...)
	pipe, err := cmd.StdoutPipe()
	r.must(err)
	cmd.Stderr = cmd.Stdout
	r.must(cmd.Start())
	failure := fails
	waiting := sync.OnceFunc(func() {
		if r.whenWaiting != nil {
			r.whenWaiting()
			return
		}
		failure = waits
		cmd.Process.Signal(syscall.SIGTERM)
	})
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		output += lines.Text() + "\n"
		if strings.HasPrefix(lines.Text(), "waiting:") {
			waiting()
		}
	}
	cmd.Wait()
	return map[int]outcome{0: succeeds, agentspec.ExitFailed: failure, agentspec.ExitOff: readsOff}[cmd.ProcessState.ExitCode()], output
}

// expect runs the agent. A call that fails or waits must print the words.
func (r *rig) expect(action string, want outcome, words string) agentspec.Report {
	r.Helper()
	got, output := r.run(action)
	r.Logf("%s %s: %s", action, got, strings.TrimSpace(output))
	report, err := agentspec.ParseReport(output)
	r.must(err)
	if got != want || report.Off != (want == readsOff) {
		r.Errorf("%s %s, want that it %s", action, got, want)
	}
	if explains := want == fails || want == waits; explains && !strings.Contains(output, words) {
		r.Errorf("%s does not print %q", action, words)
	}
	basic := base64.RawStdEncoding.EncodeToString([]byte(username + ":" + secret))
	if strings.Contains(output, marker) || strings.Contains(output, basic) {
		r.Errorf("%s prints a secret", action)
	}
	if report.Destroyed && r.get() != destroyed {
		r.Errorf("%s reports a machine as destroyed that is %s", action, r.get())
	}
	return report
}

func (r *rig) expectState(want state) {
	r.Helper()
	if got := r.get(); got != want {
		r.Errorf("the machine is %s, want %s", got, want)
	}
}

func reply(w http.ResponseWriter, code int, format string, args ...any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	fmt.Fprintf(w, format, args...)
}

// hang reads the body, because only then does a server notice that its client has gone.
func hang(_ http.ResponseWriter, req *http.Request) {
	io.Copy(io.Discard, req.Body)
	<-req.Context().Done()
}

func peekBody(req *http.Request) string {
	body, _ := io.ReadAll(req.Body)
	req.Body = io.NopCloser(strings.NewReader(string(body)))
	return string(body)
}
