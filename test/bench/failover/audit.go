package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// controllerUser writes that a node has stopped responding.
	controllerUser = "system:serviceaccount:kube-system:node-controller"
	sidecarUser    = "system:serviceaccount:" + rig.SidecarNamespace + ":"
	// scriptUser is this program's.
	scriptUser = "admin"
)

// request is one that the API server has answered, by the API server's clock.
type request struct {
	user, action   string
	received, done time.Time
}

// auditLog holds the relevant requests.
type auditLog struct {
	// writes are the accepted ones in order of arrival, by keys such as "create pods/eviction db-0".
	writes map[string][]request
	// attachDetach are all requests of attachDetachUser.
	attachDetach []request
}

// auditEvent is what is read of a line of the log.
type auditEvent struct {
	Stage string `json:"stage"`
	Verb  string `json:"verb"`
	URI   string `json:"requestURI"`
	User  struct {
		Username string `json:"username"`
	} `json:"user"`
	ObjectRef *struct {
		Resource, Subresource, Name string
	} `json:"objectRef"`
	ResponseStatus *struct {
		Code int `json:"code"`
	} `json:"responseStatus"`
	Received metav1.MicroTime `json:"requestReceivedTimestamp"`
	Done     metav1.MicroTime `json:"stageTimestamp"`
}

func readAuditFile(path string) (auditLog, error) {
	f, err := os.Open(path)
	if err != nil {
		return auditLog{}, err
	}
	log, err := readAudit(f)
	return log, errors.Join(err, f.Close())
}

// readAudit reads a log of JSON lines. A last line that was cut off is an error:
// the server has ended by then.
func readAudit(r io.Reader) (auditLog, error) {
	log := auditLog{writes: map[string][]request{}}
	decoder := json.NewDecoder(bufio.NewReaderSize(r, 1<<20))
	for {
		var e auditEvent
		if err := decoder.Decode(&e); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return auditLog{}, fmt.Errorf("reading the audit log: %w", err)
		}
		log.add(&e)
	}
	for _, requests := range log.writes {
		slices.SortFunc(requests, func(a, b request) int { return a.received.Compare(b.received) })
	}
	return log, nil
}

func (l *auditLog) add(e *auditEvent) {
	if e.Stage != "ResponseComplete" || e.ObjectRef == nil || e.ResponseStatus == nil {
		return
	}

	r := request{user: e.User.Username, action: e.action(), received: e.Received.Time, done: e.Done.Time}
	if r.user == attachDetachUser {
		l.attachDetach = append(l.attachDetach, r)
	}
	if key := e.key(); key != "" {
		l.writes[key] = append(l.writes[key], r)
	}
}

func (e *auditEvent) action() string {
	return e.Verb + " " + e.ObjectRef.Resource + "/" + e.ObjectRef.Subresource
}

// The writes that matter.
const (
	podEviction      = "create pods/eviction "
	podDelete        = "delete pods/ "
	nodeStatus       = "update nodes/status "
	nodeSpec         = "patch nodes/ "
	attachmentStatus = "patch volumeattachments/status "
)

// key names an accepted write that matters, and is empty for all else.
func (e *auditEvent) key() string {
	if e.ResponseStatus.Code/100 != 2 {
		return ""
	}
	if request := (rig.Request{Verb: e.Verb, URI: e.URI}); !request.IsWrite() {
		return ""
	}

	action := e.action() + " "
	switch action {
	case podEviction, podDelete, nodeStatus, nodeSpec, attachmentStatus:
		return action + e.ObjectRef.Name
	}
	return ""
}

// samples times the moves.
func (l auditLog) samples(observations []observation) ([]Sample, error) {
	samples := make([]Sample, 0, len(observations))
	for _, s := range observations {
		sample, err := l.sample(s)
		if err != nil {
			return nil, fmt.Errorf("pod %s from %s to %s: %w", s.pod, s.from, s.to, err)
		}
		samples = append(samples, sample)
	}
	return samples, nil
}

// sample finds the requests of a move.
func (l auditLog) sample(s observation) (Sample, error) {
	sample := Sample{Pod: s.pod, From: s.from, To: s.to, Off: s.begun, Wrote: s.wrote}

	from := s.begun
	if !s.givenUp.IsZero() {
		signal, ok := stored(l.writes[nodeStatus+s.from], s.givenUp, func(user string) bool { return user == controllerUser })
		if !ok {
			return sample, errors.New("the audit log has no status that reports the failure")
		}
		sample.Signal = &signal
		from = signal
	}

	first := []string{nodeSpec + s.from}
	if s.evicted {
		first = []string{podEviction + s.pod, podDelete + s.pod}
	}
	byRight := func(user string) bool { return strings.HasPrefix(user, s.decider) }
	for _, key := range first {
		for _, r := range l.writes[key] {
			if byRight(r.user) && !r.received.Before(from) && (sample.Accepted.IsZero() || r.done.Before(sample.Accepted)) {
				sample.Accepted = r.done
			}
		}
	}
	if sample.Accepted.IsZero() {
		return sample, errors.New("the audit log has no eviction, no deletion and no taint")
	}

	var ok bool
	sample.Attached, ok = stored(l.writes[attachmentStatus+s.attachment], s.attached, func(user string) bool { return strings.HasPrefix(user, sidecarUser) })
	if !ok || sample.Attached.Before(sample.Accepted) {
		return sample, errors.New("the audit log has no attachment after the eviction")
	}
	return sample, nil
}

// stored returns when the write that a watch delivered at seen took effect. That write is the last one
// received before seen. If the watch was faster than the response, its time is used.
func stored(requests []request, seen time.Time, by func(user string) bool) (at time.Time, ok bool) {
	for _, r := range requests {
		if by(r.user) && !r.received.After(seen) {
			at, ok = r.done, true
		}
	}
	if at.After(seen) {
		at = seen
	}
	return at, ok
}
