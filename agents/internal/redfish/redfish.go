// Package redfish switches a server through its BMC. A BMC may take a second for each answer, so it reads only the system.
package redfish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// system has only the fields that are needed, so that a BMC's mistake in another field cannot stop a fence.
type system struct {
	UUID       string
	PowerState string
	Actions    struct {
		Reset struct {
			Target  string
			Allowed []string `json:"ResetType@Redfish.AllowableValues"`
		} `json:"#ComputerSystem.Reset"`
	}
}

type link struct {
	Path string `json:"@odata.id"`
	// Href is from before the standard.
	Href string
}

func (l link) String() string { return cmp.Or(l.Path, l.Href) }

type collection struct {
	Members  []link
	NextPage string `json:"Members@odata.nextLink"`
}

type machine struct {
	client client
	path   string
	system system
}

// Open is an agent.Opener.
func Open(ctx context.Context, cfg agent.Config) (agent.Machine, error) {
	m := &machine{path: cfg.Values[agentspec.SystemsURI], client: client{
		http:     cfg.HTTP,
		origin:   "https://" + strings.TrimSuffix(agentspec.Addresses(cfg.Values, "443")[0], ":443"),
		username: cfg.Values[agentspec.Username],
		password: cfg.Values[agentspec.Password],
	}}
	if m.path == "" {
		systems, err := get[collection](ctx, m.client, "/redfish/v1/Systems")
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

func (m *machine) Read(ctx context.Context) (agent.Reading, error) {
	s, err := get[system](ctx, m.client, m.path)
	if err != nil {
		return agent.Reading{}, err
	}
	m.system = s
	return agent.Reading{State: stateOf(s.PowerState), Words: cmp.Or(s.PowerState, "without a PowerState")}, nil
}

func stateOf(power string) agent.State {
	switch power {
	case "Off":
		return agent.Off
	case "On":
		return agent.On
	case "Paused":
		return agent.Suspended
	case "PoweringOn", "PoweringOff":
		return agent.Changing
	}
	return agent.Unknown
}

func (m *machine) SwitchOff(ctx context.Context) error { return m.reset(ctx, "ForceOff") }

func (m *machine) SwitchOn(ctx context.Context) error {
	allowed := m.system.Actions.Reset.Allowed
	if slices.Contains(allowed, "ForceOn") && !slices.Contains(allowed, "On") {
		return m.reset(ctx, "ForceOn")
	}
	return m.reset(ctx, "On")
}

func (m *machine) reset(ctx context.Context, how string) error {
	target := m.system.Actions.Reset.Target
	if target == "" {
		return errors.New("the BMC offers no action ComputerSystem.Reset for this system")
	}
	if _, err := m.client.send(ctx, http.MethodPost, target, fmt.Appendf(nil, `{"ResetType":%q}`, how)); err != nil {
		return fmt.Errorf("requesting %s: %w", how, err)
	}
	return nil
}

func (m *machine) Identity() agentspec.Report { return agentspec.Report{UUID: m.system.UUID} }

// MaySwitch has no answer, because the large makers keep a user's rights outside the standard's roles.
func (m *machine) MaySwitch(context.Context) (agentspec.Right, string, error) {
	return agentspec.RightUnknown, "", nil
}
