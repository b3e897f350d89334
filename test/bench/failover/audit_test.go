package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var start = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// at is a time in milliseconds after the start.
func at(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }

const (
	node    = "system:node:node-1"
	sidecar = "system:serviceaccount:csi-sim:sim-ha-sidecar"
	admin   = "admin"
)

// line is a line of an audit log; what is "VERB resource subresource name".
func line(user, what string, code, received, done int) string {
	f := strings.Fields(what)
	stamp := func(ms int) string { return at(ms).Format("2006-01-02T15:04:05.000000Z") }
	return fmt.Sprintf(`{"stage":"ResponseComplete","verb":%q,"user":{"username":%q},"objectRef":{"resource":%q,"subresource":%q,"name":%q},`+
		`"responseStatus":{"code":%d},"requestReceivedTimestamp":%q,"stageTimestamp":%q}`,
		f[0], user, f[1], strings.TrimPrefix(f[2], "-"), f[3], code, stamp(received), stamp(done))
}

func logOf(t *testing.T, lines ...string) auditLog {
	t.Helper()
	log, err := readAudit(strings.NewReader(strings.Join(lines, "\n")))
	if err != nil {
		t.Fatal(err)
	}
	return log
}

// lostPath is a log with a whole failover of db-0 and what surrounds it.
var lostPath = []string{
	line(sidecar, "create pods eviction db-0", 201, 10, 12),   // of an earlier failover
	line(sidecar, "create pods eviction db-0", 429, 200, 201), // refused
	line(admin, "create pods eviction db-0", 201, 202, 203),   // by another user
	line(sidecar, "create pods eviction db-0", 201, 210, 220),
	line(sidecar, "delete pods - db-0", 200, 230, 240),
	line(node, "patch pods status db-0", 200, 250, 255),               // it ends
	line(sidecar, "patch volumeattachments status va", 200, 300, 310), // an error at first
	line(sidecar, "patch volumeattachments status va", 200, 400, 410),
	line(sidecar, "patch volumeattachments status va", 200, 500, 510), // when it was detached again
}

// poweredOff is a log in which a node is powered off, and both ha-sidecar and the script taint it.
var poweredOff = []string{
	line(controllerUser, "update nodes status node-1", 200, 100, 105),
	line(controllerUser, "patch nodes - node-1", 200, 110, 112),
	line(sidecar, "patch nodes - node-1", 422, 113, 114),
	line(sidecar, "patch nodes - node-1", 200, 120, 125),
	line(admin, "patch nodes - node-1", 200, 130, 135),
	line(sidecar, "delete pods - db-0", 200, 140, 145),
	line(sidecar, "patch volumeattachments status va", 200, 400, 410),
}

func TestSample(t *testing.T) {
	seen := observation{
		pod: "db-0", from: "node-1", to: "node-2", attachment: "va",
		decider: sidecarUser, begun: at(90), attached: at(411),
	}
	evicted := func(s *observation) { s.evicted = true }
	givenUp := func(s *observation) { s.givenUp = at(106) }
	signal := func(ms int) *time.Time { t := at(ms); return &t }
	for _, tc := range []struct {
		name   string
		lines  []string
		change func(*observation)
		want   Sample
		fails  string
	}{
		{
			name: "a path is lost", lines: lostPath, change: func(s *observation) { s.evicted, s.wrote = true, at(500) },
			want: Sample{Off: at(90), Accepted: at(220), Attached: at(410), Wrote: at(500)},
		},
		{
			name: "a deletion before the eviction", change: evicted, want: Sample{Off: at(90), Accepted: at(208), Attached: at(410)},
			lines: append([]string{line(sidecar, "delete pods - db-0", 200, 206, 208)}, lostPath...),
		},
		{name: "no eviction", lines: slices.Concat(lostPath[:3], lostPath[5:]), change: evicted, fails: "no eviction"},
		{name: "no attachment", lines: lostPath[:6], change: evicted, fails: "no attachment"},
		{
			name: "an attachment before the eviction", lines: lostPath, fails: "no attachment",
			change: func(s *observation) { s.evicted, s.attached = true, at(150) },
		},
		{
			name: "a node is powered off", lines: poweredOff, change: givenUp,
			want: Sample{Signal: signal(105), Off: at(90), Accepted: at(125), Attached: at(410)},
		},
		{
			name: "the watches were told before the responses were complete", lines: poweredOff,
			change: func(s *observation) { s.givenUp, s.attached = at(103), at(404) },
			want:   Sample{Signal: signal(103), Off: at(90), Accepted: at(125), Attached: at(404)},
		},
		{
			name: "a script moves its pod", lines: poweredOff, change: func(s *observation) { s.givenUp, s.decider = at(106), scriptUser },
			want: Sample{Signal: signal(105), Off: at(90), Accepted: at(135), Attached: at(410)},
		},
		{name: "no signal", lines: poweredOff[1:], change: givenUp, fails: "no status"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := seen
			tc.change(&s)
			got, err := logOf(t, tc.lines...).samples([]observation{s})
			if tc.fails != "" {
				if err == nil || !strings.Contains(err.Error(), tc.fails) {
					t.Fatalf("error %v, want one with %q", err, tc.fails)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			tc.want.Pod, tc.want.From, tc.want.To = s.pod, s.from, s.to
			if diff := cmp.Diff([]Sample{tc.want}, got); diff != "" {
				t.Errorf("want -, got +\n%s", diff)
			}
		})
	}
}

func TestReadAudit(t *testing.T) {
	log := logOf(t,
		line(node, "update nodes status b", 200, 30, 31),
		line(node, "update nodes status b", 200, 10, 40),
		line(node, "update nodes status b", 409, 20, 21),
		line(node, "get pods - b", 200, 20, 21),
		`{"stage":"ResponseComplete","verb":"patch","requestURI":"/api/v1/nodes/a?dryRun=All",`+
			`"objectRef":{"resource":"nodes","name":"a"},"responseStatus":{"code":200}}`,
		`{"stage":"ResponseStarted","verb":"patch"}`,
		`{"stage":"ResponseComplete","verb":"get","responseStatus":{"code":200}}`,
	)
	const action = "update nodes/status"
	want := map[string][]request{nodeStatus + "b": {{node, action, at(10), at(40)}, {node, action, at(30), at(31)}}}
	if diff := cmp.Diff(want, log.writes, cmp.AllowUnexported(request{})); diff != "" {
		t.Errorf("want -, got +\n%s", diff)
	}
	if _, err := readAudit(strings.NewReader(line(node, "update nodes status b", 200, 1, 2)[:40])); err == nil {
		t.Error("a log that was cut off is taken for whole")
	}
}
