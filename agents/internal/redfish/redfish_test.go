package redfish

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
)

func TestWhatIsOff(t *testing.T) {
	for _, power := range []string{"Off", "On", "Paused", "PoweringOff", "PoweringOn", "Unknown", ""} {
		if got := stateOf(power); (got == agent.Off) != (power == "Off") {
			t.Errorf("%q: got state %d", power, got)
		}
	}
}

func TestOnlyASingleSystemIsChosen(t *testing.T) {
	for _, systems := range []collection{{}, {Members: []link{{Path: "/1"}, {Path: "/2"}}}, {Members: []link{{Path: "/1"}}, NextPage: "/more"}} {
		if path, err := onlySystem(systems); err == nil {
			t.Errorf("%v: got %s", systems, path)
		}
	}
}
