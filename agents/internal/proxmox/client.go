package proxmox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// client calls one host, which passes a request on to the host that its path names.
type client struct {
	http        *http.Client
	address     string
	credentials http.Header
}

// connect asks all addresses at once, so that a dead host costs no time.
func connect(ctx context.Context, cfg agent.Config, login login) (*client, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	addresses := agentspec.Addresses(cfg.Values, "8006")
	usable, failed := make(chan *client, len(addresses)), make(chan error, len(addresses))
	for _, address := range addresses {
		go func() {
			c := &client{http: cfg.HTTP, address: address, credentials: http.Header{}}
			if err := login(ctx, c); err != nil {
				failed <- fmt.Errorf("logging in to %s: %w", address, err)
			} else if err := c.checkQuorum(ctx); err != nil {
				failed <- fmt.Errorf("connecting to %s: %w", address, err)
			} else {
				usable <- c
			}
		}()
	}
	var errs []error
	for range addresses {
		select {
		case c := <-usable:
			return c, nil
		case err := <-failed:
			errs = append(errs, err)
		}
	}
	return nil, errors.Join(errs...)
}

type member struct {
	Type    string
	Quorate flag
}

// checkQuorum refuses a host that is cut off: it may list a VM as its own and stopped while another host runs it.
func (c *client) checkQuorum(ctx context.Context) error {
	members, err := get[[]member](ctx, c, "/cluster/status")
	switch {
	case hasCode(err, http.StatusForbidden):
		return nil // without Sys.Audit, readingOf still covers the VMs that HA has moved
	case lacksQuorum(members):
		return errors.New("the host has no quorum; list the cluster's other hosts in ip")
	}
	return err
}

// lacksQuorum is false for a single host, which lists no cluster.
func lacksQuorum(members []member) bool {
	return slices.Contains(members, member{Type: "cluster", Quorate: false})
}

// flag is a boolean, which Proxmox writes as a number or a string.
type flag bool

func (f *flag) UnmarshalJSON(text []byte) error {
	*f = flag(slices.Contains([]string{"1", `"1"`, "true"}, string(text)))
	return nil
}

// statusError is an answer other than 200. Proxmox puts the cause into the status line.
type statusError struct {
	code int
	line string
}

func (e statusError) Error() string { return "Proxmox answers " + e.line }

func hasCode(err error, code int) bool {
	answer, ok := errors.AsType[statusError](err)
	return ok && answer.code == code
}

func get[T any](ctx context.Context, c *client, path string) (T, error) {
	return call[T](ctx, c, http.MethodGet, path, nil)
}

func call[T any](ctx context.Context, c *client, method, path string, form url.Values) (none T, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+c.address+"/api2/json"+path, strings.NewReader(form.Encode()))
	if err != nil {
		return none, err
	}
	req.Header = c.credentials.Clone()
	if len(form) > 0 {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return none, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode == http.StatusUnauthorized {
		return none, fmt.Errorf("the host %w; check token, or username and password", agent.ErrRefused)
	}
	if resp.StatusCode != http.StatusOK {
		return none, statusError{code: resp.StatusCode, line: resp.Status}
	}
	var answer struct{ Data T }
	body, err := io.ReadAll(resp.Body)
	if err == nil {
		err = json.Unmarshal(body, &answer)
	}
	if err != nil {
		return none, fmt.Errorf("reading the answer to %s: %w", path, err)
	}
	return answer.Data, nil
}
