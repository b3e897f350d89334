//go:build integration && linux

package test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const (
	directoryUser = "fence@ad"
	proxmoxToken  = username + "!fence=" + secret
	proxmoxTicket = "PVE:" + username + ":6770AAAA::" + marker + "ticket"
	proxmoxCSRF   = "6770AAAA:" + marker + "csrf"
	proxmoxTask   = "UPID:pve1:00000001:00000002:6770AAAA:qmstop:100:" + username + "!fence:"

	onUnderHA      state = "on under HA"
	crashedUnderHA state = "crashed under HA"
	backingUp      state = "locked by a backup"
	paused         state = "paused"
	lockedUnderHA  state = "locked under HA"
	// brokenHA lasts until a user repairs it.
	brokenHA state = "in the state error of HA"
)

var proxmoxStatus = map[state]string{
	on:             `{"status":"running","qmpstatus":"running","ha":{"managed":0}}`,
	off:            `{"status":"stopped","qmpstatus":"stopped","ha":{"managed":0}}`,
	paused:         `{"status":"running","qmpstatus":"paused","ha":{"managed":0}}`,
	suspended:      `{"status":"stopped","qmpstatus":"stopped","lock":"suspended","ha":{"managed":0}}`,
	backingUp:      `{"status":"running","qmpstatus":"running","lock":"backup","ha":{"managed":0}}`,
	onUnderHA:      `{"status":"running","qmpstatus":"running","ha":{"managed":1,"state":"started"}}`,
	lockedUnderHA:  `{"status":"running","qmpstatus":"running","lock":"backup","uptime":20,"ha":{"managed":1,"state":"started"}}`,
	brokenHA:       `{"status":"running","qmpstatus":"running","ha":{"managed":1,"state":"error"}}`,
	crashedUnderHA: `{"status":"stopped","qmpstatus":"stopped","ha":{"managed":1,"state":"started"}}`,
	stopping:       `{"status":"running","qmpstatus":"running","ha":{"managed":1,"state":"request_stop"}}`,
}

// fakeProxmox follows the API2 modules Qemu.pm of qemu-server, Cluster.pm of pve-manager and AccessControl.pm of
// pve-access-control, and get_service_status of pve-ha-manager.
type fakeProxmox struct {
	cell
	rig *rig
	// moved is true once the VM is on the second host.
	moved atomic.Bool
	// old is true for a version without overrule-shutdown.
	old atomic.Bool
}

func newProxmox(r *rig) simulator {
	r.values = map[string]string{agentspec.IP: r.address, agentspec.Token: proxmoxToken, agentspec.Plug: "100"}
	r.identity.UUID = machineUUID
	return &fakeProxmox{rig: r}
}

func (r *rig) usePassword(user string) {
	delete(r.values, agentspec.Token)
	r.values[agentspec.Username], r.values[agentspec.Password] = user, secret
}

func (f *fakeProxmox) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	req.ParseForm()
	if code, text := f.answer(req); code == http.StatusOK {
		reply(w, code, `{"data":%s}`, text)
	} else {
		replyStatusLine(w, code, text)
	}
}

func replyStatusLine(w http.ResponseWriter, code int, text string) {
	if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
		fmt.Fprintf(conn, "HTTP/1.1 %d %s\r\nConnection: close\r\nContent-Length: 0\r\n\r\n", code, text)
		conn.Close()
	}
}

func isLoggedIn(req *http.Request) bool {
	if req.Header.Get("Cookie") == "PVEAuthCookie="+proxmoxTicket {
		return req.Method == http.MethodGet || req.Header.Get("CSRFPreventionToken") == proxmoxCSRF
	}
	return req.Header.Get("Authorization") == "PVEAPIToken="+proxmoxToken
}

func (f *fakeProxmox) answer(req *http.Request) (code int, text string) {
	host := map[bool]string{false: "pve1", true: "pve2"}[f.moved.Load()]
	path := strings.TrimPrefix(req.URL.Path, "/api2/json")
	rest, onHost := strings.CutPrefix(path, "/nodes/"+host)
	gone := f.get() == missing || f.get() == destroyed
	switch {
	case path == "/access/ticket" && req.Method == http.MethodGet:
		return 200, "null"
	case path == "/access/ticket" && slices.Contains([]string{username, directoryUser}, req.PostFormValue("username")) && req.PostFormValue("password") == secret:
		return 200, fmt.Sprintf(`{"ticket":%q,"CSRFPreventionToken":%q}`, proxmoxTicket, proxmoxCSRF)
	case !isLoggedIn(req):
		return 401, "authentication failure"
	case path == "/cluster/status":
		return 200, `[{"type":"cluster","quorate":1},{"type":"node","online":1}]`
	case path == "/cluster/resources" && gone:
		return 200, `[{"type":"qemu","vmid":1000,"node":"pve1","status":"stopped"}]`
	case path == "/cluster/resources": // with a stale state
		return 200, fmt.Sprintf(`[{"type":"lxc","vmid":101,"node":"pve1"},{"type":"qemu","vmid":100,"node":%q,"status":"stopped"}]`, host)
	case path == "/access/permissions" && f.rig.readOnly.Load():
		return 200, fmt.Sprintf(`{%q:{"VM.Audit":1}}`, req.FormValue("path"))
	case path == "/access/permissions":
		return 200, fmt.Sprintf(`{%q:{"VM.Audit":0,"VM.PowerMgmt":0}}`, req.FormValue("path"))
	case !onHost, f.get() == hostDead:
		return 595, "No route to host"
	}
	return f.answerOnHost(req.Method+" "+rest, req.Form.Has("overrule-shutdown"))
}

func (f *fakeProxmox) answerOnHost(route string, overrule bool) (code int, text string) {
	now := f.get()
	underHA := strings.Contains(proxmoxStatus[now], `"managed":1`)
	switch {
	case route == "GET /qemu/100/status/current":
		return 200, proxmoxStatus[now]
	case route == "GET /qemu/100/config":
		return 200, `{"cores":2,"smbios1":"base64=1,serial=YQ==,uuid=` + machineUUID + `"}`
	case route == "GET /tasks/"+proxmoxTask+"/status" && now == backingUp:
		return 200, `{"status":"stopped","exitstatus":"VM is locked (backup)"}`
	case route == "GET /tasks/"+proxmoxTask+"/status":
		return 200, `{"status":"stopped","exitstatus":"OK"}`
	case f.rig.readOnly.Load():
		return 403, "Permission check failed (/vms/100, VM.PowerMgmt)"
	case overrule && underHA, overrule && f.old.Load():
		return 400, "Parameter verification failed."
	case now == brokenHA:
		return 500, "service 'vm:100' in error state"
	case now == lockedUnderHA:
		f.set(brokenHA)
	case route == "POST /qemu/100/status/start":
		f.set(on)
	case route != "POST /qemu/100/status/stop":
		return 501, "not implemented"
	case now == onUnderHA:
		f.set(stopping)
	case now == on, now == paused, now == crashedUnderHA:
		f.set(off)
	}
	return 200, `"` + proxmoxTask + `"`
}

func TestProxmoxUsesTheAddressThatAnswersAndHasQuorum(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	silent := r.startSilentHost()
	cutOff := r.start(httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		reply(w, http.StatusOK, `{"data":[{"type":"cluster","quorate":0}]}`)
	})))
	r.values[agentspec.IP] = cutOff
	r.expect("status", fails, "no quorum")
	r.values[agentspec.IP] = silent + ", " + cutOff + "," + r.address
	r.expect("off", succeeds, "")
	r.expectState(off)
}

func TestProxmoxWorksWithAPasswordAndAnOldVersionAndWithoutSysAudit(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.usePassword(username)
	r.simulator.(*fakeProxmox).old.Store(true)
	r.answer("/cluster/status", http.StatusForbidden, "")
	r.expect("off", succeeds, "")
	r.expectState(off)
	spoilSecrets(r)
	r.expect("status", fails, "refuses the credentials")
}

func TestProxmoxFollowsAVMThatHAMovesDuringTheStop(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.set(onUnderHA)
	r.whenWaiting = func() {
		r.simulator.(*fakeProxmox).moved.Store(true)
		r.set(off)
	}
	r.expect("off", succeeds, "")
	r.expectState(off)
}

func TestProxmoxStopsAVMThatWouldRunAgain(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	for _, s := range []state{crashedUnderHA, paused} {
		r.set(s)
		r.expect("status", fails, "neither on nor off")
		r.expect("off", succeeds, "")
		r.expectState(off)
	}
}

func TestProxmoxNamesWhatKeepsItFromStopping(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.set(backingUp)
	r.expect("off", fails, "locked (backup)")
	r.values[agentspec.Plug] = "101"
	r.expect("off", fails, "container")
}

func TestProxmoxSendsNoStopThatWouldBreakHA(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.set(lockedUnderHA)
	r.expect("off", fails, "locked (backup)")
	r.expectState(lockedUnderHA)
}

func TestProxmoxReportsTheUptimeALockAndABrokenHA(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.set(lockedUnderHA)
	if got := r.expect("identify", succeeds, ""); got.MaySwitch != agentspec.RightGranted || got.UptimeSeconds != 20 || !strings.Contains(got.Lock, "qm unlock 100") {
		t.Errorf("during a backup, got %v", got)
	}
	r.set(brokenHA)
	if got := r.expect("identify", succeeds, ""); got.MaySwitch != agentspec.RightDenied {
		t.Errorf("in the state error, got %v", got)
	}
}

func TestProxmoxTakesATokenThatWasPastedFromAHeader(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.values[agentspec.Token] = "PVEAPIToken=" + proxmoxToken
	r.expect("status", readsOn, "")
}

func TestProxmoxFindsAVMByItsUUID(t *testing.T) {
	r := newRig(t, agentspec.Proxmox)
	r.values[agentspec.Plug] = strings.ToUpper(machineUUID)
	r.expect("off", succeeds, "")
	r.expectState(off)
}
