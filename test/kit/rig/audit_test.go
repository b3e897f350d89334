package rig

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const auditLog = `{"stage":"RequestReceived","verb":"get","userAgent":"ha-sidecar/v1"}
{"stage":"ResponseComplete","verb":"create","requestURI":"/evict","userAgent":"ha-sidecar/v1 (linux)","user":{"username":"sa"},` +
	`"objectRef":{"resource":"pods","subresource":"eviction","name":"db-0"},"responseStatus":{"code":201},` +
	`"requestReceivedTimestamp":"2026-01-02T03:04:05.000000Z","stageTimestamp":"2026-01-02T03:04:05.250000Z"}
{"stage":"ResponseComplete","verb":"get","userAgent":"kubectl/v1"}
{"stage":"Respo`

func TestParseAudit(t *testing.T) {
	requests, err := parseAudit(strings.NewReader(auditLog), "ha-sidecar/")
	if err != nil || len(requests) != 1 {
		t.Fatalf("parseAudit() = %v, %v, want the one of ha-sidecar that was answered", requests, err)
	}
	q := requests[0]
	if q.Resource != "pods" || q.Subresource != "eviction" || q.Name != "db-0" || q.Code != 201 || q.Ended.Sub(q.Begun) != 250*time.Millisecond {
		t.Errorf("parseAudit() = %+v", q)
	}
}

func TestOnlyRequestsThatCanChangeAnObjectAreWrites(t *testing.T) {
	for name, c := range map[string]struct {
		request Request
		want    bool
	}{
		"a hold":              {Request{Verb: "patch", URI: "/api/v1/nodes/a?timeout=10s"}, true},
		"a refused hold":      {Request{Verb: "patch", URI: "/api/v1/nodes/a", Code: 409}, true},
		"an eviction":         {Request{Verb: "create", URI: "/api/v1/namespaces/a/pods/b/eviction"}, true},
		"the word in a value": {Request{Verb: "patch", URI: "/api/v1/nodes/a?fieldManager=dryRun"}, true},
		"a dry run of a hold": {Request{Verb: "patch", URI: "/api/v1/nodes/a?dryRun=All&timeout=10s"}, false},
		"an access review":    {Request{Verb: "create", Resource: "selfsubjectaccessreviews"}, false},
		"a watch":             {Request{Verb: "watch", URI: "/api/v1/nodes?watch=true"}, false},
	} {
		if got := c.request.IsWrite(); got != c.want {
			t.Errorf("IsWrite() of %s = %v, want %v", name, got, c.want)
		}
	}
}

func TestCheckRequests(t *testing.T) {
	for name, c := range map[string]struct {
		request Request
		want    string
	}{
		"allowed":      {request: Request{User: "sa", Code: 201}},
		"not found":    {request: Request{User: "sa", Code: 404}},
		"a watch":      {request: Request{User: "sa"}},
		"forbidden":    {request: Request{User: "sa", Code: 403}, want: "its role lacks it"},
		"another user": {request: Request{User: "admin", Code: 200}, want: "not as sa"},
		"cut off":      {request: Request{Code: 401}},
		"no token":     {request: Request{User: "system:anonymous", Code: 403}, want: "not as sa"},
	} {
		t.Run(name, func(t *testing.T) {
			err := checkRequests([]Request{c.request}, "sa")
			if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("checkRequests() = %v, want %q", err, c.want)
			}
		})
	}
}

func TestEventInATerminatingNamespaceIsNoDenial(t *testing.T) {
	requests, err := parseAudit(strings.NewReader(`{"stage":"ResponseComplete","verb":"create","userAgent":"ha-sidecar/v1","user":{"username":"sa"},`+
		`"responseStatus":{"code":403,"details":{"kind":"events","causes":[{"reason":"NamespaceTerminating"}]}}}`), "ha-sidecar/")
	if err != nil || len(requests) != 1 {
		t.Fatalf("parseAudit() = %v, %v, want one request", requests, err)
	}
	Check(t, checkRequests(requests, "sa"))
}

func TestCountByPod(t *testing.T) {
	pods := []*v1.Pod{{ObjectMeta: metav1.ObjectMeta{Name: "a"}}}
	if counts, err := countByPod([]Request{{Pod: "a", Verb: "watch", Resource: "csinodes", Code: 422}, {Pod: "a", Resource: "nodes", Code: 422}, {Code: 401}}, pods); err != nil || counts["a"] != 2 {
		t.Errorf("countByPod() = %v, %v, want 2 of pod a", counts, err)
	}
	for want, request := range map[string]Request{
		"without a valid token": {User: "sa", Code: 200},
		"no request of pod":     {Code: 401},
		"was refused":           {Pod: "a", Resource: "csinodes", Code: 422},
		"no request of pod a":   {Pod: "b"},
	} {
		if _, err := countByPod([]Request{request}, pods); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("countByPod(%+v) = %v, want %q", request, err, want)
		}
	}
}

func TestMostAtOnce(t *testing.T) {
	begin := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	span := func(from, to int) Request {
		return Request{Begun: begin.Add(time.Duration(from) * time.Second), Ended: begin.Add(time.Duration(to) * time.Second)}
	}
	for name, c := range map[string]struct {
		requests []Request
		want     int
	}{
		"none":            {},
		"one":             {requests: []Request{span(0, 1)}, want: 1},
		"one after other": {requests: []Request{span(1, 2), span(0, 1)}, want: 1},
		"overlapping":     {requests: []Request{span(0, 3), span(2, 5), span(4, 6), span(4, 5)}, want: 3},
	} {
		t.Run(name, func(t *testing.T) {
			if got := MostAtOnce(c.requests); got != c.want {
				t.Errorf("MostAtOnce() = %d, want %d", got, c.want)
			}
		})
	}
}
