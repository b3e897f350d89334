// Package proxmox switches a VM of Proxmox VE, whose makers have no client for Go.
package proxmox

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const taskInterval = 500 * time.Millisecond

type vmStatus struct {
	Status, QMPStatus, Lock string
	HA                      haStatus
	// Uptime is in seconds.
	Uptime json.Number
}

type haStatus struct {
	Managed flag
	State   string
}

type vmConfig struct{ SMBIOS1, VMState string }

func (c vmConfig) uuid() string {
	for field := range strings.SplitSeq(c.SMBIOS1, ",") {
		if uuid, found := strings.CutPrefix(field, "uuid="); found {
			return uuid
		}
	}
	return ""
}

type machine struct {
	cfg agent.Config
	id  string
	// uuid is set if the entry names the VM by it.
	uuid string

	client *client
	host   string
	status vmStatus
	config vmConfig
}

// Open is an agent.Opener.
func Open(ctx context.Context, cfg agent.Config) (agent.Machine, error) {
	c, err := connect(ctx, cfg, newLogin(cfg.Values))
	if err != nil {
		return nil, err
	}
	m := &machine{cfg: cfg, id: cfg.Values[agentspec.Plug], client: c}
	if strings.Contains(m.id, "-") {
		m.uuid = m.id
		if m.id, err = findByUUID(ctx, c, m.uuid); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func (m *machine) hostPath() string { return "/nodes/" + url.PathEscape(m.host) }

func (m *machine) vmPath() string { return m.hostPath() + "/qemu/" + m.id }

// Read tries once more after an error, because the address in use may have died, or the VM may have just moved.
func (m *machine) Read(ctx context.Context) (agent.Reading, error) {
	reading, err := m.read(ctx)
	if err == nil {
		return reading, nil
	}
	if c, connectErr := connect(ctx, m.cfg, withCredentials(m.client.credentials)); connectErr == nil {
		m.client = c
		return m.read(ctx)
	}
	return reading, err
}

// read asks the VM's host. The state in the cluster's list is some seconds old, and proves nothing.
func (m *machine) read(ctx context.Context) (none agent.Reading, _ error) {
	if err := m.findHost(ctx); err != nil {
		return none, err
	}
	status, err := get[vmStatus](ctx, m.client, m.vmPath()+"/status/current")
	if err != nil {
		return none, fmt.Errorf("asking host %s for the state of VM %s: %w", m.host, m.id, err)
	}
	config, err := get[vmConfig](ctx, m.client, m.vmPath()+"/config?current=1")
	if err != nil {
		return none, fmt.Errorf("asking host %s for the configuration of VM %s: %w", m.host, m.id, err)
	}
	if m.uuid != "" && !strings.EqualFold(config.uuid(), m.uuid) {
		return none, fmt.Errorf("VM %s no longer has the UUID %s", m.id, m.uuid)
	}
	m.status, m.config = status, config
	return readingOf(status, config), nil
}

func (m *machine) findHost(ctx context.Context) error {
	guests, err := listGuests(ctx, m.client)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(guests, func(g guest) bool { return g.VMID.String() == m.id })
	switch {
	case i < 0:
		return fmt.Errorf("VM %[1]s is not found; check plug, and that both user and token have VM.Audit on /vms/%[1]s", m.id)
	case guests[i].Type != "qemu":
		return fmt.Errorf("guest %s is a container, whose mounts can outlive it; only a VM can be fenced", m.id)
	}
	m.host = guests[i].Node
	return nil
}

func readingOf(s vmStatus, config vmConfig) agent.Reading {
	switch {
	case s.Status == "running":
		return readingOfRunning(s)
	case s.Status != "stopped":
		return agent.Reading{Words: fmt.Sprintf("in the state %q", s.Status)}
	case s.Lock == "suspended", s.Lock == "suspending", config.VMState != "": // "qm unlock" keeps the saved memory
		return agent.Reading{State: agent.Hibernated, Words: "hibernated"}
	case s.Lock == "rollback":
		return agent.Reading{State: agent.Changing, Words: "being rolled back to a snapshot, whose memory may resume"}
	case s.HA.mayStart():
		return agent.Reading{State: agent.Changing, Words: "stopped, but may be started by HA, where it has the state " + s.HA.State}
	}
	return agent.Reading{State: agent.Off, Words: s.Status}
}

func readingOfRunning(s vmStatus) agent.Reading {
	switch {
	case s.QMPStatus == "paused", s.QMPStatus == "suspended":
		return agent.Reading{State: agent.Suspended, Words: s.QMPStatus}
	case s.QMPStatus == "prelaunch": // the backup of a stopped VM runs QEMU without the guest
		return agent.Reading{Words: "in the state prelaunch"}
	case s.HA.State == "request_stop":
		return agent.Reading{State: agent.Changing, Words: "being stopped by HA"}
	}
	return agent.Reading{State: agent.On, Words: s.Status}
}

// mayStart is true after a crash, and after HA has moved the VM off a dead host.
func (ha haStatus) mayStart() bool {
	return !slices.Contains([]string{"", "request_stop", "stopped", "disabled", "ignored", "error"}, ha.State)
}

// SwitchOff only queues a command for a VM under HA.
func (m *machine) SwitchOff(ctx context.Context) error {
	if !m.status.HA.Managed {
		// The shutdown of a hung guest blocks a stop. HA and older versions refuse this parameter.
		if err := m.runTask(ctx, "stop", url.Values{"overrule-shutdown": {"1"}}); !hasCode(err, http.StatusBadRequest) {
			return err
		}
	}
	return m.runTask(ctx, "stop", nil)
}

func (m *machine) SwitchOn(ctx context.Context) error { return m.runTask(ctx, "start", nil) }

func (m *machine) checkLock() error {
	if lock := m.status.Lock; lock != "" {
		return fmt.Errorf("VM %[1]s is locked (%[2]s); wait for that task or end it, or remove a stale lock with qm unlock %[1]s", m.id, lock)
	}
	return nil
}

// runTask waits for the task, because only its result names an obstacle.
func (m *machine) runTask(ctx context.Context, command string, form url.Values) error {
	// HA would accept the command, fail at the lock, and then no longer manage the VM until a user repairs that.
	if err := m.checkLock(); err != nil {
		return err
	}
	id, err := call[string](ctx, m.client, http.MethodPost, m.vmPath()+"/status/"+command, form)
	if err != nil {
		return err
	}
	for {
		task, err := get[struct{ Status, ExitStatus string }](ctx, m.client, m.hostPath()+"/tasks/"+url.PathEscape(id)+"/status")
		switch {
		case err != nil, task.ExitStatus == "OK", strings.HasPrefix(task.ExitStatus, "WARNINGS:"):
			return nil //nolint:nilerr // the VM's state decides
		case task.Status != "running":
			return fmt.Errorf("the task to %s VM %s has failed: %s", command, m.id, task.ExitStatus)
		}
		if err := agent.Sleep(ctx, taskInterval); err != nil {
			return fmt.Errorf("waiting for the task to %s VM %s: %w", command, m.id, err)
		}
	}
}

func (m *machine) Identity() (report agentspec.Report) {
	report.UUID = m.config.uuid()
	if m.status.Status != "running" {
		return report
	}
	if seconds, err := m.status.Uptime.Int64(); err == nil {
		report.UptimeSeconds = max(1, seconds)
	}
	if err := m.checkLock(); err != nil {
		report.Lock = err.Error()
	}
	return report
}

func (m *machine) MaySwitch(ctx context.Context) (agentspec.Right, string, error) {
	if m.status.Status == "running" && m.status.HA.State == "error" {
		return agentspec.RightDenied, "repair the HA state error of VM " + m.id + ", in which Proxmox refuses every stop and start", nil
	}
	path := "/vms/" + m.id
	privileges, err := get[map[string]map[string]flag](ctx, m.client, "/access/permissions?path="+path)
	if err != nil {
		return agentspec.RightUnknown, "", err
	}
	// The value only says whether the privilege propagates.
	if _, granted := privileges[path]["VM.PowerMgmt"]; !granted {
		return agentspec.RightDenied, "grant VM.PowerMgmt on " + path, nil
	}
	return agentspec.RightGranted, "", nil
}
