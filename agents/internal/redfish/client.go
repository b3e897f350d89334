package redfish

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/agents/internal/agent"
)

// maxAnswer is far more than any system's resource.
const maxAnswer = 4 << 20

// client uses basic authentication, because a BMC has few sessions, and a killed agent would keep one.
type client struct {
	http                       *http.Client
	origin, username, password string
}

func get[T any](ctx context.Context, c client, path string) (resource T, _ error) {
	answer, err := c.send(ctx, http.MethodGet, path, nil)
	if err == nil {
		err = json.NewDecoder(bytes.NewReader(answer)).Decode(&resource) // it ignores what some BMCs append
	}
	if err != nil {
		return resource, fmt.Errorf("reading %s: %w", path, err)
	}
	return resource, nil
}

func (c client) send(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	if !strings.HasPrefix(path, "/") { // it is appended to the host's name
		return nil, fmt.Errorf("the BMC links to %q, which is no path", path)
	}
	req, err := http.NewRequestWithContext(ctx, method, c.origin+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Close = true // a BMC may close a connection unannounced, and a POST would not be repeated
	req.SetBasicAuth(c.username, c.password)
	req.Header.Set("Accept", "application/json")
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, fmt.Errorf("connecting to the BMC: %w", err)
	}
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	err = errors.Join(err, resp.Body.Close())
	switch code := resp.StatusCode; {
	case code == http.StatusUnauthorized:
		return nil, fmt.Errorf("the BMC %w; check username and password", agent.ErrRefused)
	case code == http.StatusForbidden:
		return nil, fmt.Errorf("the BMC forbids it; check the user's role: %s", answer)
	case code == http.StatusNotFound:
		return nil, errors.New("not found")
	case code >= http.StatusMultipleChoices:
		return nil, fmt.Errorf("the BMC answers %s: %s", resp.Status, answer)
	}
	return answer, err
}
