package power

import (
	"context"
	"fmt"
	"sync"
	"time"

	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const (
	// refusedPause outlasts the 180 s in which vCenter counts failed logins towards a lock-out.
	refusedPause = 4 * time.Minute
	// slipPause follows a single refusal, which may be a slip of the platform in the middle of a fence.
	slipPause = 10 * time.Second
	// firstLoginWait is how long a call that goes alone holds up the next one. It may hang on a dead host.
	firstLoginWait = 5 * time.Second
)

// Logins keeps a wrong password from locking an account that many nodes, and perhaps the CSI driver, share.
type Logins struct {
	clock    clock.Clock
	isLeader func() bool

	mu           sync.Mutex
	byCredential map[string]*login
}

// NewLogins knows no credential yet.
func NewLogins(clock clock.Clock, isLeader func() bool) *Logins {
	return &Logins{clock: clock, isLeader: isLeader, byCredential: map[string]*login{}}
}

// login is the state of one credential.
type login struct {
	// alone is full while a call finds out whether the credential still works.
	alone chan struct{}
	// acceptedAt is when a call last succeeded, and refusedAt is when one was last refused.
	acceptedAt, refusedAt time.Time
	// refusals counts the refusals in a row.
	refusals    int
	pausedUntil time.Time
}

// Ask is askAgent, unless the platform has lately refused the device's credentials.
func (all *Logins) Ask(ctx context.Context, d Device, a Action) (agentspec.Report, error) {
	if !d.IsBuiltIn() {
		return AskAgent(ctx, d, a)
	}

	// An "off" does not wait, because the live checks before it must stay fresh.
	l := all.loginOf(d.Credential())
	if a != ActionOff {
		done := all.awaitOtherCalls(ctx, l)
		defer done()
	}

	// The Lease may have expired during that wait.
	if !all.isLeader() {
		return agentspec.Report{}, fmt.Errorf("%s %s: %w", d, a, kube.ErrNotLeader)
	}
	if until, paused := all.pause(l); paused {
		return agentspec.Report{}, fmt.Errorf("%s %s: the platform refuses the credentials; so that it does not lock the account, they are not tried before %s, unless you correct them",
			d, a, until.UTC().Format(time.TimeOnly+" MST"))
	}

	began := all.clock.Now()
	report, err := AskAgent(ctx, d, a)
	all.noteAnswer(l, began, report.Refused, err)
	return report, err
}

func (all *Logins) loginOf(credential string) *login {
	all.mu.Lock()
	defer all.mu.Unlock()

	if all.byCredential[credential] == nil {
		all.byCredential[credential] = &login{alone: make(chan struct{}, 1)}
	}
	return all.byCredential[credential]
}

// awaitOtherCalls lets calls go one at a time, unless the credential has just worked. The password may have been changed
// since the last call, and each call that is under way would then count towards a lock-out.
func (all *Logins) awaitOtherCalls(ctx context.Context, l *login) (done func()) {
	select {
	case l.alone <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}

	if all.hasJustWorked(l) {
		<-l.alone
		return func() {}
	}

	ended := make(chan struct{})
	go func() {
		select {
		case <-ended:
		case <-all.clock.After(firstLoginWait):
		}
		<-l.alone
	}()
	return func() { close(ended) }
}

func (all *Logins) hasJustWorked(l *login) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.clock.Since(l.acceptedAt) < firstLoginWait
}

// pause reports whether the credential must not be tried yet. When a pause has ended it admits a single call, by
// beginning the next pause at once.
func (all *Logins) pause(l *login) (until time.Time, paused bool) {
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

func (all *Logins) noteAnswer(l *login, began time.Time, refused bool, err error) {
	all.mu.Lock()
	defer all.mu.Unlock()

	now := all.clock.Now()
	switch {
	case refused && began.Before(l.refusedAt) && now.Sub(began) < firstLoginWait:
		// Short calls that were under way together have met the same slip. Slow refusals overlap for another reason: the
		// second call has given up waiting for the first. A third login could then lock the account.
	case refused:
		l.refusals++
		l.refusedAt = now
		l.pausedUntil = now.Add(refusedPause)
		if l.refusals == 1 {
			l.pausedUntil = now.Add(slipPause)
		}
	case !began.After(l.refusedAt):
		// The call may have logged in before the password was changed, so the pause stands.
	case err == nil, IsReadsOff(err):
		l.refusals = 0
		l.acceptedAt = now
		l.pausedUntil = time.Time{}
	default:
		// The call has shown nothing, so the next may try, again alone.
		l.pausedUntil = time.Time{}
	}
}

// Account is the same for the devices that have the same rights. It is stored, so it omits passwords, which could be
// guessed from a digest.
func (d Device) Account() string {
	return d.digestOf(agentspec.IP, agentspec.IPPort, agentspec.Endpoint, agentspec.Username, agentspec.Token, agentspec.AccessKey)
}

// Credential is the same for the devices whose logins succeed or fail together.
func (d Device) Credential() string {
	return d.Account() + d.digestOf(agentspec.Region, agentspec.Password, agentspec.SecretKey)
}

func (d Device) digestOf(parameters ...string) string {
	text := d.String()
	for _, name := range parameters {
		text += "\n" + d.Parameters[name]
	}
	return Digest(text)
}
