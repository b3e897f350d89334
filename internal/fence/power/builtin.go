package power

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// findPlatform returns the built-in agent of that name, or nil.
func findPlatform(name string) *agentspec.Platform {
	platform, known := agentspec.Lookup(strings.ToLower(name))
	if !known {
		return nil
	}
	return &platform
}

// IsBuiltIn reports whether the agent is one of ha-sidecar's own, which can also identify its machine.
func (d Device) IsBuiltIn() bool { return d.Platform != nil }

// IsBuiltIn reports whether the method has a built-in agent. It then has one device, since such an agent is no outlet.
func (m Method) IsBuiltIn() bool { return m[0].IsBuiltIn() }

// cannotSwitch recognizes Hetzner's dedicated servers, which a user's providerID pattern for its cloud servers matches too.
func (d Device) cannotSwitch(providerID string) bool {
	return d.IsBuiltIn() && d.Platform.Name == agentspec.Hetzner && strings.HasPrefix(providerID, "hcloud://bm-")
}

// checkBuiltIn refuses the parameters that the built-in agent would refuse, and gives the others the names that it knows.
func (d *Device) checkBuiltIn(fields map[string]*yaml.Node) error {
	if d.Outlet {
		return errorAt(fields["outlet"], "agent %s switches a machine, not a power cord; remove outlet", d)
	}

	values := map[string]string{}
	lines := map[string]*yaml.Node{}
	if mapping := fields["parameters"]; mapping != nil {
		written, err := fieldsOf(mapping)
		if err != nil {
			return err
		}
		for name, field := range written {
			// To ClusterLabs' agents, port is the plug. A BMC has none, so there it means the network port.
			_, hasPlug := d.Platform.Parameter(agentspec.Plug)
			if !hasPlug && strings.EqualFold(name, "port") && written[agentspec.IPPort] == nil {
				name = agentspec.IPPort
			}
			values[canonicalName(name)] = field.Value
			lines[canonicalName(name)] = field
		}
	}

	d.Parameters = values
	err := d.Platform.CheckTemplate(values, placeholder.MatchString)
	if wrong, ok := errors.AsType[*agentspec.ParameterError](err); ok {
		return errorAt(cmp.Or(lines[wrong.Name], fields["agent"]), "%w", wrong)
	}
	return err
}

// commandLine returns the device's program and its arguments.
func (d Device) commandLine() (program string, args []string, _ error) {
	if !d.IsBuiltIn() {
		return d.agent, nil, nil
	}

	self, _ := os.Executable() // without it, PATH remains
	for _, name := range []string{filepath.Join(filepath.Dir(self), agentspec.Program), agentspec.Program} {
		if path, err := exec.LookPath(name); err == nil {
			return path, []string{d.Platform.Name}, nil
		}
	}

	return "", nil, fmt.Errorf("%s is neither beside ha-sidecar nor in PATH; use ha-sidecar's image, which has it", agentspec.Program)
}

// HasBuiltIn reports whether a node has a device with a built-in agent.
func (f *File) HasBuiltIn(node *v1.Node) bool {
	return slices.ContainsFunc(f.DevicesOf(node), Device.IsBuiltIn)
}

// HasQuota reports whether the device's platform limits the requests in an hour.
func (d Device) HasQuota() bool { return d.IsBuiltIn() && d.Platform.HourlyQuota > 0 }
