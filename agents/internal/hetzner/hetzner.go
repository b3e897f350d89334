// Package hetzner switches a server of Hetzner Cloud.
package hetzner

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

type machine struct {
	client *hcloud.Client
	id     int64
	server *hcloud.Server
}

// Open is an agent.Opener.
func Open(_ context.Context, cfg agent.Config) (agent.Machine, error) {
	id, err := strconv.ParseInt(cfg.Values[agentspec.Plug], 10, 64)
	if err != nil {
		return nil, fmt.Errorf("reading plug: %w", err)
	}
	return &machine{id: id, client: hcloud.NewClient(
		hcloud.WithEndpoint(cmp.Or(cfg.Values[agentspec.Endpoint], hcloud.Endpoint)),
		hcloud.WithToken(cfg.Values[agentspec.Token]),
		hcloud.WithApplication(agentspec.Program, ""),
		hcloud.WithHTTPClient(cfg.HTTP),
		hcloud.WithRetryOpts(hcloud.RetryOpts{MaxRetries: 0}), // cfg.HTTP retries
	)}, nil
}

func (m *machine) Read(ctx context.Context) (none agent.Reading, _ error) {
	server, _, err := m.client.Server.GetByID(ctx, m.id)
	switch {
	case hcloud.IsError(err, hcloud.ErrorCodeUnauthorized):
		return none, fmt.Errorf("the API %w; check token: %w", agent.ErrRefused, err)
	case err != nil:
		return none, fmt.Errorf("reading server %d: %w", m.id, err)
	case server == nil, server.ID != m.id:
		return none, fmt.Errorf("server %d is not found; it is deleted, or the token is of another project", m.id)
	}
	m.server = server
	return agent.Reading{State: stateOf(server.Status), Words: "in the state " + string(server.Status)}, nil
}

func stateOf(status hcloud.ServerStatus) agent.State {
	switch status {
	case hcloud.ServerStatusOff:
		return agent.Off
	case hcloud.ServerStatusRunning:
		return agent.On
	case hcloud.ServerStatusInitializing, hcloud.ServerStatusStarting, hcloud.ServerStatusStopping,
		hcloud.ServerStatusMigrating, hcloud.ServerStatusRebuilding:
		return agent.Changing
	}
	return agent.Unknown
}

func (m *machine) SwitchOff(ctx context.Context) error { return m.send(ctx, m.client.Server.Poweroff) }

func (m *machine) SwitchOn(ctx context.Context) error { return m.send(ctx, m.client.Server.Poweron) }

// send reads its action only once, because polls would count against the project's quota too.
func (m *machine) send(ctx context.Context, request func(context.Context, *hcloud.Server) (*hcloud.Action, *hcloud.Response, error)) error {
	started, _, err := request(ctx, m.server)
	if err != nil {
		return err
	}
	if err := agent.Sleep(ctx, agentspec.PollMin); err != nil {
		return err
	}
	if action, _, err := m.client.Action.GetByID(ctx, started.ID); err == nil && action != nil {
		return action.Error()
	}
	return nil // the server's state decides
}

func (m *machine) Identity() agentspec.Report {
	report := agentspec.Report{ProviderID: fmt.Sprintf("hcloud://%d", m.server.ID)}
	if v4 := m.server.PublicNet.IPv4; !v4.IsUnspecified() {
		report.Addresses = append(report.Addresses, v4.IP.String())
	}
	if v6 := m.server.PublicNet.IPv6; !v6.IsUnspecified() {
		first := slices.Clone(v6.IP.To16()) // the server has a network, and uses its first address
		first[net.IPv6len-1] |= 1
		report.Addresses = append(report.Addresses, first.String())
	}
	for _, private := range m.server.PrivateNet {
		report.Addresses = append(report.Addresses, private.IP.String())
	}
	return report
}

// MaySwitch has no answer: only a write shows whether a token may write.
func (m *machine) MaySwitch(context.Context) (agentspec.Right, string, error) {
	return agentspec.RightUnknown, "", nil
}
