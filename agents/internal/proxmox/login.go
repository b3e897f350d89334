package proxmox

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

const (
	ticketPath = "/access/ticket"
	// maxRefusals is more than one, because a host that cannot reach the user's directory refuses the right password too.
	maxRefusals = 2
	// slotTimeout keeps hosts whose logins hang from blocking the others. Proxmox delays a refusal by 3 s.
	slotTimeout = 5 * time.Second
	// pingTimeout lets a refusal be reported before the caller kills an agent that waits for a silent host.
	pingTimeout = 10 * time.Second
)

var errNotTried = errors.New("not tried, so that the account is not locked")

// login gives a client its credentials. It is called for all hosts at once.
type login func(context.Context, *client) error

func newLogin(values map[string]string) login {
	if token := values[agentspec.Token]; token != "" {
		return withCredentials(http.Header{"Authorization": {agentspec.ProxmoxHeaderPrefix + strings.TrimPrefix(token, agentspec.ProxmoxHeaderPrefix)}})
	}
	user := values[agentspec.Username]
	form := url.Values{"username": {user}, "password": {values[agentspec.Password]}}
	// Proxmox's own realm locks no password, and with pam each host has its own users.
	if strings.HasSuffix(user, "@pve") || strings.HasSuffix(user, "@pam") {
		return func(ctx context.Context, c *client) error { return c.requestTicket(ctx, form) }
	}
	return (&directoryLogin{form: form, slots: make(chan struct{}, maxRefusals), exhausted: make(chan struct{})}).logIn
}

// withCredentials uses a token or a ticket. All hosts of a cluster accept it, and none asks a directory.
func withCredentials(credentials http.Header) login {
	return func(_ context.Context, c *client) error {
		c.credentials = credentials
		return nil
	}
}

// directoryLogin asks no further host after maxRefusals, because LDAP or Active Directory counts each towards a lock-out.
type directoryLogin struct {
	form url.Values
	// slots are held by the logins that are under way, and kept by those that were refused.
	slots    chan struct{}
	refusals atomic.Int32
	// exhausted is closed at maxRefusals.
	exhausted chan struct{}
}

func (l *directoryLogin) logIn(ctx context.Context, c *client) error {
	if err := l.acquireSlot(ctx, c); err != nil {
		return err
	}
	release := func() { <-l.slots }
	timeout := time.AfterFunc(slotTimeout, release)
	err := c.requestTicket(ctx, l.form)
	holdsSlot, refused := timeout.Stop(), errors.Is(err, agent.ErrRefused)
	if holdsSlot && !refused {
		release()
	}
	if refused && l.refusals.Add(1) == maxRefusals {
		close(l.exhausted)
	}
	return err
}

// acquireSlot first waits for the host to answer, so that a dead one holds no slot.
func (l *directoryLogin) acquireSlot(ctx context.Context, c *client) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-l.exhausted:
			cancel(errNotTried)
		case <-ctx.Done():
		}
	}()
	if err := c.ping(ctx); err != nil {
		return err
	}
	select {
	case l.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ping fails only if the host gives no answer at all. Proxmox asks no credentials for this request.
func (c *client) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	_, err := get[json.RawMessage](ctx, c, ticketPath)
	if _, unanswered := errors.AsType[*url.Error](err); unanswered {
		return err
	}
	return nil
}

func (c *client) requestTicket(ctx context.Context, form url.Values) error {
	session, err := call[struct{ Ticket, CSRFPreventionToken string }](ctx, c, http.MethodPost, ticketPath, form)
	if err != nil {
		return err
	}
	c.credentials.Set("Cookie", "PVEAuthCookie="+session.Ticket)
	c.credentials.Set("CSRFPreventionToken", session.CSRFPreventionToken)
	return nil
}
