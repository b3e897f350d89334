package kube

import "net/http"

// forbiddenNotifier calls notify for each request that the API server forbids.
type forbiddenNotifier struct {
	next   http.RoundTripper
	notify func()
}

// RoundTrip implements http.RoundTripper.
func (f forbiddenNotifier) RoundTrip(req *http.Request) (*http.Response, error) {
	response, err := f.next.RoundTrip(req)
	if err == nil && response.StatusCode == http.StatusForbidden {
		f.notify()
	}
	return response, err
}

// WrappedRoundTripper lets client-go reach the connections below.
func (f forbiddenNotifier) WrappedRoundTripper() http.RoundTripper { return f.next }
