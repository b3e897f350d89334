package kube

import (
	"errors"
	"io"
	"net/http"
)

// watchResumer makes a watch whose connection is lost end like one that the server has closed. An informer then resumes
// at its last resourceVersion. After an error it would list all objects again, and first pause for up to a minute if
// that happens repeatedly. So stalls of the API server would add to its load, and hide a node that dies meanwhile.
type watchResumer struct {
	next http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (w watchResumer) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := w.next.RoundTrip(req)
	if err == nil && resp.StatusCode == http.StatusOK && req.URL.Query().Get("watch") == "true" {
		resp.Body = watchBody{resp.Body}
	}
	return resp, err
}

// WrappedRoundTripper implements client-go's RoundTripperWrapper.
func (w watchResumer) WrappedRoundTripper() http.RoundTripper { return w.next }

// watchBody is the stream of a watch's events.
type watchBody struct {
	io.ReadCloser
}

// Read implements io.Reader. It reports each failure as an end of the stream.
func (b watchBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}
