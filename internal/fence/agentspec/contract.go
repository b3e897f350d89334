// Package agentspec describes the built-in fence agents: their program, their parameters, and what they add to the
// contract of ClusterLabs' agents. The agents themselves are in the module agents/.
//
// An agent is run as "ha-sidecar-agent PLATFORM". It reads lines of NAME=VALUE from its standard input: the parameters,
// and "action". It answers with its exit code, and prints a Report if it has more to add.
package agentspec

import (
	"encoding/json"
	"fmt"
	"path"
	"strings"
)

// Program has all built-in agents. Its only argument is the name of a Platform.
const Program = "ha-sidecar-agent"

// The values of "action".
const (
	// ActionOff exits with 0 once the machine is off or destroyed.
	ActionOff = "off"
	// ActionOn exits with 0 once the machine is on. For a destroyed machine, it exits with ExitFailed.
	ActionOn = "on"
	// ActionStatus exits with 0 for on, with ExitOff for off or destroyed, and else with ExitFailed.
	ActionStatus = "status"
	// ActionIdentify changes nothing. It prints a Report and exits with 0 if the machine is found, whatever its state.
	ActionIdentify = "identify"
)

// The exit codes besides 0.
const (
	ExitFailed = 1
	ExitOff    = 2
)

// Right says whether an agent's credentials may switch its machine both off and on.
type Right string

// The values of Right.
const (
	// RightUnknown: the platform cannot be asked, or has not answered.
	RightUnknown Right = ""
	RightGranted Right = "yes"
	RightDenied  Right = "no"
)

// Report is what an agent has learnt from its platform. It has no secrets.
type Report struct {
	// Off is true whenever status exits with ExitOff. A Go program that crashes has that exit code too.
	Off bool `json:"off,omitempty"`
	// Destroyed is true if the machine can never run again. Every action reports that. A machine that is merely not
	// found is not destroyed.
	Destroyed bool `json:"destroyed,omitempty"`
	// Refused is true if the platform has refused the credentials. Every action reports that.
	Refused bool `json:"refused,omitempty"`

	// The other fields are set by ActionIdentify alone.

	// UUID is the machine's SMBIOS UUID as the platform spells it, so it may be a placeholder or have the other byte
	// order. It is empty if the platform has none.
	UUID string `json:"uuid,omitempty"`
	// ProviderID is set by Hetzner and AWS, whose APIs have no UUID, and whose IDs are not used twice.
	ProviderID string `json:"providerID,omitempty"`
	// Addresses are the machine's IP addresses, and come with ProviderID. An entry that is filled in from a Node's provider
	// ID always reports that ID, so only an address shows that the Node has named its own machine. Having none in common
	// disproves nothing: a Node may list only the address of a VPN.
	Addresses []string `json:"addresses,omitempty"`
	// UptimeSeconds is zero unless the machine runs, and the platform says since when.
	UptimeSeconds int64 `json:"uptimeSeconds,omitempty"`
	// Lock is set while a lock keeps the machine from being switched, and says how to end it.
	Lock string `json:"lock,omitempty"`

	MaySwitch Right `json:"maySwitch,omitempty"`
	// Remedy comes with RightDenied, as in "grant VM.PowerMgmt on /vms/100".
	Remedy string `json:"remedy,omitempty"`
}

const reportPrefix = "report: "

// String returns the line that an agent prints, with its line break.
func (r Report) String() string {
	encoded, _ := json.Marshal(r) // strings and booleans do not fail
	return reportPrefix + string(encoded) + "\n"
}

// ParseReport finds the Report in an agent's output, which may have other lines. It is empty if there is none.
func ParseReport(output string) (Report, error) {
	var r Report
	for line := range strings.Lines(output) {
		if encoded, found := strings.CutPrefix(line, reportPrefix); found {
			if err := json.Unmarshal([]byte(encoded), &r); err != nil {
				return Report{}, fmt.Errorf("reading the agent's report: %w", err)
			}
		}
	}
	return r, nil
}

// CompareProviderID compares the machine with a Node's spec.providerID. known is false unless both are of one cloud:
// k3s, for one, gives its Nodes IDs of its own.
func (r Report) CompareProviderID(providerID string) (same, known bool) {
	cloud, _, found := strings.Cut(r.ProviderID, "://")
	if !found || !strings.HasPrefix(providerID, cloud+"://") {
		return false, false
	}
	return path.Base(providerID) == path.Base(r.ProviderID), true // AWS's zone is optional
}
