package budget

import (
	"fmt"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"
)

// returnWithin is how long after the others a healthy node may take to come back from a mass failure.
const returnWithin = time.Minute

// Machines is the limit on switching machines off. It is stricter than the circuit breaker: its domain has all
// nodes, and it cannot be switched off. It is safe for concurrent use, because it is also the last check before a call.
type Machines struct {
	MaxFailingNodes, MaxSilentNodes intstr.IntOrString

	exceededAt atomic.Pointer[time.Time]
}

// Domain returns the domain of so many nodes.
func (m *Machines) Domain(nodes int, failing, silent []string) Domain {
	limit := nodeLimit(m.MaxFailingNodes, nodes)
	return Domain{Nodes: nodes, Failing: failing, Limit: limit, Silent: silent, SilentLimit: silentLimit(m.MaxSilentNodes, nodes, limit)}
}

// Observe remembers a mass failure.
func (m *Machines) Observe(d Domain, now time.Time) {
	if d.exceedsWith(0) {
		m.exceededAt.Store(&now)
	}
}

// Check returns why the machine of a failing node may not be switched off now, or "".
func (m *Machines) Check(d Domain, now time.Time) string {
	if d.exceedsWith(0) {
		return fmt.Sprintf("%d of %d nodes fail or are not back from a power fence, and %d may (--max-failing-nodes=%s)", len(d.Failing), d.Nodes, d.Limit, m.MaxFailingNodes.String()) + d.describeSilent()
	}
	if at := m.exceededAt.Load(); at != nil && now.Sub(*at) < returnWithin {
		return "too many nodes failed until less than a minute ago, and it may come back like the others"
	}
	return ""
}

// CheckOneMore returns why a node that is up would not be switched off if it failed too, or "".
func (m *Machines) CheckOneMore(d Domain) string {
	if d.exceedsWith(1) {
		return fmt.Sprintf("%d other nodes fail or are not back from a power fence, and no more may (--max-failing-nodes=%s)", len(d.Failing), m.MaxFailingNodes.String())
	}
	return ""
}
