package histories

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
)

// fate is what happens to an API request or a driver call.
type fate int

const (
	answered fate = iota
	requestLost
	responseLost
)

var errCut = errors.New("the connection is cut")

// connection is how somebody reaches the API server.
type connection struct {
	*world
	// lag is by how much lists and watches of a resource are behind.
	lag  map[string]time.Duration
	fate func(what string) fate
}

func (c *connection) config() *rest.Config {
	json := rest.ContentConfig{ContentType: runtime.ContentTypeJSON, AcceptContentTypes: runtime.ContentTypeJSON}
	return &rest.Config{Host: "http://api", Transport: c, QPS: -1, ContentConfig: json}
}

var pathOf = regexp.MustCompile(`^/apis?/(?:[^/]+/)?v1/(?:namespaces/([^/]+)/)?([^/]+)/?([^/]*)`)

// RoundTrip implements http.RoundTripper.
func (c *connection) RoundTrip(req *http.Request) (*http.Response, error) {
	path := pathOf.FindStringSubmatch(req.URL.Path)
	of, method := id{path[2], path[1], path[3]}, req.Method
	if of.name == "" && method == http.MethodGet {
		method = "LIST"
	}
	// Short, so that hardly anything comes between what is read and what is done upon it.
	time.Sleep(c.within(req.URL.Path, 100*time.Nanosecond))
	outcome := c.fate(method + " " + of.resource + " " + of.name)
	if outcome == requestLost {
		return nil, errCut
	}
	body, err := c.serve(req, method, of)
	if method != http.MethodGet && method != "LIST" {
		c.logf("    %s %s %s: %v%s%s", method, of.resource, of.name, err, map[fate]string{responseLost: ", unheard"}[outcome], c.records(of))
	}
	if outcome == responseLost {
		return nil, errCut
	}
	code := http.StatusOK
	if problem := apierrors.APIStatus(nil); errors.As(err, &problem) {
		status := problem.Status()
		status.Kind, status.APIVersion = "Status", "v1"
		code, body = int(status.Code), encoded(status)
	}
	return &http.Response{StatusCode: code, Header: http.Header{"Content-Type": {"application/json"}}, Body: body}, nil
}

// records are the keys that a page of the journal has now, for the trace.
func (c *connection) records(of id) string {
	page := c.state()[of]
	if page == nil || of.resource != "configmaps" {
		return ""
	}
	return fmt.Sprintf(", records %v", slices.Sorted(maps.Keys(typed[v1.ConfigMap](page).Data)))
}

func (c *connection) serve(req *http.Request, method string, of id) (io.ReadCloser, error) {
	query := req.URL.Query()
	switch {
	case query.Has("sendInitialEvents"): // then the informer lists
		return nil, apierrors.NewInvalid(schema.GroupKind{}, "", nil)
	case query.Has("watch"):
		return c.watch(req.Context(), of.resource, must(strconv.Atoi(query.Get("resourceVersion")))), nil
	case method == "LIST":
		return encoded(c.list(of.resource)), nil
	}
	var body []byte
	if req.Body != nil {
		body = must(io.ReadAll(req.Body))
	}
	is, err := c.api.do(method, of, body)
	return encoded(is), err
}

func encoded(v any) io.ReadCloser { return io.NopCloser(bytes.NewReader(must(json.Marshal(v)))) }
