package powerfence

import (
	"context"
	"fmt"
	"sync"
	"time"

	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const (
	// refusedPause outlasts the 180 s in which vCenter counts failed logins towards a lock-out.
	refusedPause = 4 * time.Minute
	// slipPause follows a single refusal, which may be a slip of the platform in the middle of a fence.
	slipPause = 10 * time.Second
	// firstLoginWait bounds the wait for a credential's first call, which may hang on a dead host.
	firstLoginWait = 5 * time.Second
)

// logins keeps a wrong password from locking an account that many nodes, and perhaps the CSI driver, share.
type logins struct {
	clock clock.Clock

	mu           sync.Mutex
	byCredential map[string]*login
}

type login struct {
	// tried is closed when the first call has ended.
	tried      chan struct{}
	closeTried func()
	// refusals counts those in a row.
	refusals    int
	pausedUntil time.Time
}

// ask is askAgent, unless the platform has lately refused the device's credentials.
func (all *logins) ask(ctx context.Context, d device, a action) (agentspec.Report, error) {
	if !d.isBuiltIn() {
		return askAgent(ctx, d, a)
	}
	l := all.awaitFirstCall(ctx, d.credential())
	defer l.closeTried()
	if until, paused := all.pause(l); paused {
		return agentspec.Report{}, fmt.Errorf("%s %s: the platform refuses the credentials; so that it does not lock the account, they are not tried before %s, unless you correct them",
			d, a, until.UTC().Format(time.TimeOnly+" MST"))
	}
	report, err := askAgent(ctx, d, a)
	all.noteAnswer(l, report.Refused, err)
	return report, err
}

// awaitFirstCall lets the first call with a credential go alone.
func (all *logins) awaitFirstCall(ctx context.Context, credential string) *login {
	all.mu.Lock()
	l, known := all.byCredential[credential]
	if !known {
		l = &login{tried: make(chan struct{})}
		l.closeTried = sync.OnceFunc(func() { close(l.tried) })
		all.byCredential[credential] = l
	}
	all.mu.Unlock()
	if known {
		select {
		case <-l.tried:
		case <-ctx.Done():
		case <-all.clock.After(firstLoginWait):
		}
	}
	return l
}

// pause admits a single call when a pause has ended.
func (all *logins) pause(l *login) (until time.Time, paused bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	now := all.clock.Now()
	if now.Before(l.pausedUntil) {
		return l.pausedUntil, true
	}
	if l.refusals > 0 {
		l.pausedUntil = now.Add(refusedPause)
	}
	return until, false
}

func (all *logins) noteAnswer(l *login, refused bool, err error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	switch {
	case refused && l.refusals == 0:
		l.refusals, l.pausedUntil = 1, all.clock.Now().Add(slipPause)
	case refused:
		l.refusals, l.pausedUntil = l.refusals+1, all.clock.Now().Add(refusedPause)
	case err == nil, isReadsOff(err):
		l.refusals, l.pausedUntil = 0, time.Time{}
	default: // the call has shown nothing, so the next may try, again alone
		l.pausedUntil = time.Time{}
	}
}

// account is the same for the devices that have the same rights. It is stored, so it omits passwords, which could be
// guessed from a digest.
func (d device) account() string {
	return d.digestOf(agentspec.IP, agentspec.IPPort, agentspec.Endpoint, agentspec.Username, agentspec.Token, agentspec.AccessKey)
}

// credential is the same for the devices whose logins succeed or fail together.
func (d device) credential() string {
	return d.account() + d.digestOf(agentspec.Region, agentspec.Password, agentspec.SecretKey)
}

func (d device) digestOf(parameters ...string) string {
	text := d.String()
	for _, name := range parameters {
		text += "\n" + d.parameters[name]
	}
	return digest(text)
}
