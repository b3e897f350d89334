// Package agent carries out the contract of internal/fence/agentspec for any Machine. A platform's package only reads a
// machine and sends requests; this package decides what follows from them.
package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// ErrRefused is a failed login, which the caller must not repeat soon. It follows the platform's name in a message.
var ErrRefused = errors.New("refuses the credentials")

// State is what a platform's answer proves.
type State int

const (
	// Unknown is any answer that proves nothing.
	Unknown State = iota
	// On is a machine that runs, even if its system hangs.
	On
	// Changing is a machine that the platform is starting, stopping or moving.
	Changing
	// Suspended is a machine that can resume until it is switched off.
	Suspended
	// Hibernated is a machine that can resume even after it is switched off.
	Hibernated
	// Off is a machine that has lost its memory.
	Off
	// Destroyed is a machine that can never run again.
	Destroyed
)

// Reading is a State, and the platform's words for it, which complete the sentence "the machine is ...".
type Reading struct {
	State State
	Words string
}

// Machine is one machine of a platform. Its other methods are called only after a Read, and may use what that found.
type Machine interface {
	// Read fails for a machine that is not found.
	Read(ctx context.Context) (Reading, error)
	// SwitchOff asks for the power to be cut, without a shutdown. Its success proves nothing.
	SwitchOff(ctx context.Context) error
	SwitchOn(ctx context.Context) error
	// Identity returns the fields that name the machine, and its uptime.
	Identity() agentspec.Report
	// MaySwitch changes nothing.
	MaySwitch(ctx context.Context) (right agentspec.Right, remedy string, err error)
}

// session is a Machine whose platform limits the number of logins.
type session interface{ Logout(ctx context.Context) }

// Config is what a platform is opened with.
type Config struct {
	// Values are the parameters, which have been checked.
	Values map[string]string
	// HTTP uses TLS, and repeats a request that is throttled.
	HTTP *http.Client
	TLS  *tls.Config
}

// Opener returns the machine that the parameters name.
type Opener func(ctx context.Context, cfg Config) (Machine, error)
