package plan_test

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// Every message names the flag.
func TestPolicyMessages(t *testing.T) {
	for flag, invalidate := range map[string]func(*plan.Policy){
		"--failover-mode=go":             func(p *plan.Policy) { p.Mode = "go" },
		"--trust-shutdown-taint=false":   func(p *plan.Policy) { p.TrustShutdown = "false" },
		"--max-failing-nodes=some":       func(p *plan.Policy) { p.MaxFailingNodes = intstr.Parse("some") },
		"--max-failing-nodes=0%":         func(p *plan.Policy) { p.MaxFailingNodes = intstr.Parse("0%") },
		"--max-failing-nodes=101%":       func(p *plan.Policy) { p.MaxFailingNodes = intstr.Parse("101%") },
		"--max-failing-nodes=0":          func(p *plan.Policy) { p.MaxFailingNodes = intstr.Parse("0") },
		"--storm-cooldown=-1s":           func(p *plan.Policy) { p.StormCooldown = -time.Second },
		"the storm window=-1s":           func(p *plan.Policy) { p.StormWindow = -time.Second },
		"--failover-scope=some":          func(p *plan.Policy) { p.Scope = "some" },
		"--maintenance-timeout=-1s":      func(p *plan.Policy) { p.MaintenanceTimeout = -time.Second },
		"--hold-off=-1s":                 func(p *plan.Policy) { p.HoldOff = -time.Second },
		"--moves-per-minute=0":           func(p *plan.Policy) { p.MovesPerMinute = 0 },
		"--workload-free-moves=0":        func(p *plan.Policy) { p.Backoff.Free = 0 },
		"--workload-backoff-initial=-1s": func(p *plan.Policy) { p.Backoff.Initial = -time.Second },
		"--workload-backoff-max=1s":      func(p *plan.Policy) { p.Backoff.Max = time.Second },
		"the driver's name":              func(p *plan.Policy) { p.Drivers = volume.Drivers{} },
	} {
		p := plan.DefaultPolicy()
		p.Drivers = volume.OneDriver(plantest.Driver)
		if err := p.Validate(); err != nil {
			t.Fatalf("defaults: %v", err)
		}
		invalidate(&p)
		if err := p.Validate(); err == nil || !strings.Contains(err.Error(), flag) {
			t.Errorf("%s: %v", flag, err)
		}
	}
}
