package agent

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

const (
	// MaxAttempts is how often a throttled request is sent. After that, the caller's own retries take over.
	MaxAttempts  = 4
	maxRedirects = 5
	dialTimeout  = 10 * time.Second
)

func newHTTPClient(trust *tls.Config, log *logger) *http.Client {
	return &http.Client{
		CheckRedirect: checkRedirect,
		Transport: transport{log: log, next: &http.Transport{
			Proxy:           http.ProxyFromEnvironment,
			DialContext:     (&net.Dialer{Timeout: dialTimeout}).DialContext,
			TLSClientConfig: trust,
		}},
	}
}

// checkRedirect keeps the credentials with the host that the entry names.
func checkRedirect(req *http.Request, via []*http.Request) error {
	if first := via[0].URL; req.URL.Scheme != first.Scheme || req.URL.Hostname() != first.Hostname() {
		return errors.New("the server redirects to another address; if that is right, write it into the entry")
	}
	if len(via) > maxRedirects {
		return errors.New("the server redirects too often")
	}
	return nil
}

// transport repeats throttled requests.
type transport struct {
	next http.RoundTripper
	log  *logger
}

func (t transport) RoundTrip(req *http.Request) (_ *http.Response, err error) {
	t.log.hideHeaders(req.Header)
	var body []byte
	if req.Body != nil {
		body, err = io.ReadAll(req.Body)
		if err := errors.Join(err, req.Body.Close()); err != nil {
			return nil, fmt.Errorf("reading the request: %w", err)
		}
	}
	for attempt := 1; ; attempt++ {
		clone := req.Clone(req.Context())
		clone.Body, clone.ContentLength = nil, int64(len(body))
		if len(body) > 0 {
			clone.Body = io.NopCloser(bytes.NewReader(body))
		}
		resp, err := t.next.RoundTrip(clone)
		if err != nil || !isThrottled(resp) || attempt == MaxAttempts {
			return resp, err
		}
		_ = resp.Body.Close()
		t.log.printf("retrying: %s answers %s", req.URL.Host, resp.Status)
		pause, err := time.ParseDuration(resp.Header.Get("Retry-After") + "s")
		if err != nil {
			pause = time.Duration(attempt) * time.Second
		}
		if err := Sleep(req.Context(), pause); err != nil {
			return nil, err
		}
	}
}

func isThrottled(resp *http.Response) bool {
	return resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable
}
