// Package redfish switches a server through its BMC.
package redfish

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/stmcginnis/gofish"
	"github.com/stmcginnis/gofish/common"
	"github.com/stmcginnis/gofish/redfish"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// system has only the fields that are needed, so that a BMC's mistake in another field cannot stop a fence.
type system struct {
	UUID       string
	PowerState redfish.PowerState
	Actions    struct {
		Reset struct {
			Target  string
			Allowed []redfish.ResetType `json:"ResetType@Redfish.AllowableValues"`
		} `json:"#ComputerSystem.Reset"`
	}
}

type collection struct {
	Members  common.Links
	NextPage string `json:"Members@odata.nextLink"`
}

type machine struct {
	config gofish.ClientConfig
	// client is bound to the context of Open.
	client *gofish.APIClient
	path   string
	system system
}

// Open is an agent.Opener.
func Open(ctx context.Context, cfg agent.Config) (_ agent.Machine, err error) {
	m := &machine{path: cfg.Values[agentspec.SystemsURI], config: gofish.ClientConfig{
		Endpoint:   "https://" + strings.TrimSuffix(agentspec.Addresses(cfg.Values, "443")[0], ":443"),
		Username:   cfg.Values[agentspec.Username],
		Password:   cfg.Values[agentspec.Password],
		HTTPClient: cfg.HTTP,
		BasicAuth:  true, // a BMC has few sessions, and a killed agent would keep one
	}}
	if m.client, err = gofish.ConnectContext(ctx, m.config); err != nil {
		return nil, fmt.Errorf("connecting to the BMC: %w", err)
	}
	if m.path == "" {
		systems, err := get[collection](m.client, "/redfish/v1/Systems")
		if err != nil {
			return nil, err
		}
		if m.path, err = onlySystem(systems); err != nil {
			return nil, err
		}
	}
	return m, nil
}

func onlySystem(systems collection) (string, error) {
	if len(systems.Members) == 0 {
		return "", errors.New("the machine is not found: the BMC lists no system")
	}
	if len(systems.Members) > 1 || systems.NextPage != "" {
		return "", fmt.Errorf("the BMC has several systems; set systems_uri to one of %v", systems.Members)
	}
	return systems.Members[0].String(), nil
}

func (m *machine) Read(context.Context) (agent.Reading, error) {
	s, err := get[system](m.client, m.path)
	if err != nil {
		return agent.Reading{}, err
	}
	m.system = s
	return agent.Reading{State: stateOf(s.PowerState), Words: cmp.Or(string(s.PowerState), "without a PowerState")}, nil
}

func stateOf(power redfish.PowerState) agent.State {
	switch power {
	case redfish.OffPowerState:
		return agent.Off
	case redfish.OnPowerState:
		return agent.On
	case redfish.PausedPowerState:
		return agent.Suspended
	case redfish.PoweringOnPowerState, redfish.PoweringOffPowerState:
		return agent.Changing
	}
	return agent.Unknown
}

func (m *machine) SwitchOff(context.Context) error { return m.reset(redfish.ForceOffResetType) }

func (m *machine) SwitchOn(context.Context) error {
	allowed := m.system.Actions.Reset.Allowed
	if slices.Contains(allowed, redfish.ForceOnResetType) && !slices.Contains(allowed, redfish.OnResetType) {
		return m.reset(redfish.ForceOnResetType)
	}
	return m.reset(redfish.OnResetType)
}

func (m *machine) reset(how redfish.ResetType) error {
	target := m.system.Actions.Reset.Target
	if !strings.HasPrefix(target, "/") {
		return errors.New("the BMC offers no action ComputerSystem.Reset for this system")
	}
	resp, err := m.client.Post(target, map[string]redfish.ResetType{"ResetType": how})
	if err != nil {
		return fmt.Errorf("requesting %s: %w", how, explain(err))
	}
	return resp.Body.Close()
}

func (m *machine) Identity() agentspec.Report { return agentspec.Report{UUID: m.system.UUID} }

type account struct {
	UserName, RoleID string
	Oem              map[string]json.RawMessage
}

func (m *machine) MaySwitch(ctx context.Context) (agentspec.Right, string, error) {
	own, err := m.ownAccount(ctx)
	switch {
	case own.RoleID == "Administrator", own.RoleID == "Operator":
		return agentspec.RightGranted, "", nil
	case own.RoleID == "ReadOnly" && len(own.Oem) == 0: // a maker's extension may grant more than the role
		return agentspec.RightDenied, "give the BMC's user the role Operator", nil
	}
	return agentspec.RightUnknown, "", err
}

// ownAccount is empty for a user of a directory.
func (m *machine) ownAccount(ctx context.Context) (account, error) {
	client, err := gofish.ConnectContext(ctx, m.config)
	if err != nil {
		return account{}, fmt.Errorf("connecting to the BMC: %w", err)
	}
	accounts, err := get[collection](client, "/redfish/v1/AccountService/Accounts")
	for _, link := range accounts.Members {
		// Only an administrator can read the other accounts.
		if a, err := get[account](client, link.String()); err == nil && a.UserName == m.config.Username {
			return a, nil
		}
	}
	return account{}, err
}

func get[T any](client *gofish.APIClient, path string) (resource T, _ error) {
	if !strings.HasPrefix(path, "/") { // it is appended to the host's name
		return resource, fmt.Errorf("the BMC links to %q, which is no path", path)
	}
	resp, err := client.Get(path)
	if err == nil {
		err = errors.Join(json.NewDecoder(resp.Body).Decode(&resource), resp.Body.Close())
	}
	if err != nil {
		return resource, fmt.Errorf("reading %s: %w", path, explain(err))
	}
	return resource, nil
}

// explain replaces the BMC's long answer where its code says enough.
func explain(err error) error {
	if answer, ok := errors.AsType[*common.Error](err); ok {
		switch answer.HTTPReturnedStatusCode {
		case http.StatusUnauthorized:
			return errors.New("the BMC refuses the credentials; check username and password")
		case http.StatusForbidden:
			return fmt.Errorf("the BMC forbids it; check the user's role: %w", err)
		case http.StatusNotFound:
			return errors.New("not found")
		}
	}
	return err
}
