package failover

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"
)

// Every message names the flag.
func TestPolicyMessages(t *testing.T) {
	for flag, invalidate := range map[string]func(*Policy){
		"--failover-mode=go":             func(p *Policy) { p.Mode = "go" },
		"--trust-shutdown-taint=false":   func(p *Policy) { p.TrustShutdown = "false" },
		"--max-failing-nodes=some":       func(p *Policy) { p.MaxFailingNodes = intstr.Parse("some") },
		"--max-failing-nodes=0%":         func(p *Policy) { p.MaxFailingNodes = intstr.Parse("0%") },
		"--max-failing-nodes=101%":       func(p *Policy) { p.MaxFailingNodes = intstr.Parse("101%") },
		"--max-failing-nodes=0":          func(p *Policy) { p.MaxFailingNodes = intstr.Parse("0") },
		"--storm-cooldown=-1s":           func(p *Policy) { p.StormCooldown = -time.Second },
		"the storm window=-1s":           func(p *Policy) { p.StormWindow = -time.Second },
		"--failover-scope=some":          func(p *Policy) { p.Scope = "some" },
		"--maintenance-timeout=-1s":      func(p *Policy) { p.MaintenanceTimeout = -time.Second },
		"--hold-off=-1s":                 func(p *Policy) { p.HoldOff = -time.Second },
		"--moves-per-minute=0":           func(p *Policy) { p.MovesPerMinute = 0 },
		"--workload-free-moves=0":        func(p *Policy) { p.Backoff.Free = 0 },
		"--workload-backoff-initial=-1s": func(p *Policy) { p.Backoff.Initial = -time.Second },
		"--workload-backoff-max=1s":      func(p *Policy) { p.Backoff.Max = time.Second },
		"the driver's name":              func(p *Policy) { p.DriverName = "" },
	} {
		p := DefaultPolicy(testDriver)
		if err := p.Validate(); err != nil {
			t.Fatalf("defaults: %v", err)
		}
		invalidate(&p)
		if err := p.Validate(); err == nil || !strings.Contains(err.Error(), flag) {
			t.Errorf("%s: %v", flag, err)
		}
	}
}

func TestConfigMessages(t *testing.T) {
	_, err := New(Config{Policy: Policy{Mode: ModeEnforce}})
	if err == nil {
		t.Fatal("accepted")
	}
	for _, part := range []string{"--moves-per-minute=0", "--controllers", "informers", "no list of fences", "--failover-mode=enforce"} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%q does not name %s", err, part)
		}
	}
}

// The releases' Config is comparable. A field that ends this stops the build here, long before make compat.
var _ map[Config]bool
