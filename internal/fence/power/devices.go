package power

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// Device switches one machine.
type Device struct {
	// agent is the path of the program, or the name of a built-in agent.
	agent string
	// Platform is nil unless the agent is built in.
	Platform   *agentspec.Platform
	Parameters map[string]string
	timeout    time.Duration
	// Outlet is true if it switches one of the machine's power cords.
	Outlet bool
	// localDisks is empty unless the entry has it.
	localDisks localDisks
	// Pattern is the digest of the template that the device is from, if any.
	Pattern string
}

// String names the device in events.
func (d Device) String() string { return filepath.Base(d.agent) }

// Spelling returns a key that is the same for devices with one agent and the same names of parameters.
func (d Device) Spelling() string {
	return d.agent + "\n" + strings.Join(slices.Sorted(maps.Keys(d.Parameters)), "\n")
}

// identity returns a key that is the same for two devices that switch one machine, as far as their parameters show that.
func (d Device) identity() string {
	addresses := d.pairs(func(name string) bool { return slices.Contains(addressParameters, name) })
	if addresses == "" || d.isScript() { // even a credential may name a script's machine
		return d.agent + "\n" + d.pairs(func(string) bool { return true })
	}
	return d.pairs(mayNameMachine)
}

// isScript reports whether the meaning of the agent's parameters is unknown.
func (d Device) isScript() bool { return !d.IsBuiltIn() && !strings.HasPrefix(d.String(), "fence_") }

// Target describes which machine the device switches. A test result counts for as long as the target stays the same. It
// is stored as a digest, from which a password could be guessed, so it has no credentials.
func (d Device) Target() string {
	// The prefix keeps it apart from a script that has had the agent's name.
	if d.IsBuiltIn() {
		return agentspec.Program + " " + d.String() + "\n" + d.pairs(mayNameMachine)
	}
	if d.isScript() {
		return d.String() + "\n" + d.pairs(mayNameMachineOfScript)
	}
	return d.String() + "\n" + d.pairs(mayNameMachine)
}

// pairs lists some parameters, in one spelling and order.
func (d Device) pairs(include func(canonicalName string) bool) string {
	var pairs []string
	for name, value := range d.Parameters {
		name = canonicalName(name)
		if include(name) {
			pairs = append(pairs, name+"="+strings.ToLower(value))
		}
	}
	slices.Sort(pairs)
	return strings.Join(pairs, "\n")
}

// Equal reports whether two devices would be called in the same way.
func (d Device) Equal(other Device) bool {
	return d.agent == other.agent && maps.Equal(d.Parameters, other.Parameters)
}

var placeholder = regexp.MustCompile(`\{\{ *([A-Za-z][A-Za-z0-9_]*) *\}\}`)

// placeholders returns the names of the placeholders in the parameters. It omits credentials, in which braces may be text.
func (d Device) placeholders() (names []string) {
	for name, value := range d.Parameters {
		for _, match := range placeholder.FindAllStringSubmatch(value, -1) {
			if !isCredential(name) {
				names = append(names, match[1])
			}
		}
	}
	return names
}

// template gives a device to each node whose provider ID matches. Labels and annotations are of no use here,
// because a kubelet could name another machine in them at any time.
type template struct {
	pattern *regexp.Regexp
	device  Device
}

// newTemplate compiles the providerID of an entry, in which each placeholder matches one word.
func newTemplate(providerID string, d Device) (template, error) {
	providerID = strings.TrimSpace(providerID)
	literals := placeholder.Split(providerID, -1)
	expression := "^" + regexp.QuoteMeta(literals[0])
	for i, match := range placeholder.FindAllStringSubmatch(providerID, -1) {
		// No comma or blank, which would make a list of machines.
		expression += "(?P<" + match[1] + ">[A-Za-z0-9][A-Za-z0-9_.-]*)" + regexp.QuoteMeta(literals[i+1])
	}

	pattern, err := regexp.Compile(expression + "$")
	if err != nil {
		return template{}, fmt.Errorf("reading providerID: %w", err)
	}

	used := d.placeholders()
	switch {
	case len(literals) == 1:
		return template{}, errors.New(`providerID needs a placeholder and quotes, as in "openstack:///{{id}}"; for one machine, use node`)
	case len(used) == 0:
		return template{}, errors.New("no parameter uses a placeholder of providerID, so all nodes would have one device")
	case slices.ContainsFunc(used, func(name string) bool { return pattern.SubexpIndex(name) < 0 }):
		return template{}, errors.New("a parameter uses a placeholder that providerID does not have")
	}

	d.Pattern = Digest(providerID + "\n" + d.Target())
	return template{pattern: pattern, device: d}, nil
}

// DevicesOf returns the devices of a node, in order.
func (f *File) DevicesOf(node *v1.Node) (devices []Device) {
	if named := f.ByName[node.Name]; named != nil {
		return named
	}

	for _, t := range f.Templates {
		match := t.pattern.FindStringSubmatch(node.Spec.ProviderID)
		if match == nil || t.device.cannotSwitch(node.Spec.ProviderID) {
			continue
		}

		d := t.device
		d.Parameters = maps.Clone(d.Parameters)
		for name, value := range d.Parameters {
			d.Parameters[name] = placeholder.ReplaceAllStringFunc(value, func(found string) string {
				if i := t.pattern.SubexpIndex(strings.Trim(found, "{ }")); i >= 0 {
					return match[i]
				}
				return found
			})
		}
		devices = append(devices, d)
	}

	return devices
}

// FindSharers maps each node that shares a device to another node with that device.
func (f *File) FindSharers(nodes []*v1.Node) map[string]string {
	owners := map[string]string{}
	sharers := map[string]string{}
	for _, node := range nodes {
		for _, d := range f.DevicesOf(node) {
			id := d.identity()
			if other, taken := owners[id]; taken && other != node.Name {
				sharers[node.Name] = other
				sharers[other] = node.Name
			}
			owners[id] = node.Name
		}
	}
	return sharers
}

// LongestTimeout is how long a call for the node may take effect after it has failed.
func (f *File) LongestTimeout(node *v1.Node) (longest time.Duration) {
	for _, d := range f.DevicesOf(node) {
		longest = max(longest, d.timeout)
	}
	return longest
}

// Digest is a short name for a text, under which results are stored.
func Digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}
