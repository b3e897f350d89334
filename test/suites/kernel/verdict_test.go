package main

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

// observe parses reports in the form of the table, such as "NotResponding 20, recovered 50".
func observe(t *testing.T, w writes, reports string) observation {
	t.Helper()
	o := observation{Writes: w, End: observedFor}
	for field := range strings.FieldsFuncSeq(reports, func(r rune) bool { return r == ',' }) {
		reason, at, _ := strings.Cut(strings.TrimSpace(field), " ")
		n, err := strconv.Atoi(at)
		if err != nil {
			t.Fatal(err)
		}
		o.Reports = append(o.Reports, report{At: time.Duration(n) * time.Second, Reason: reason})
	}
	return o
}

func TestMoveFollowsTheLeadersRule(t *testing.T) {
	for reports, want := range map[string]string{
		"":                                                 "no",
		"DeviceFails 10":                                   "22",
		"DeviceFails 10, recovered 21":                     "no",
		"DeviceFails 10, MountBroken 15":                   "22",
		"DeviceFails 230":                                  "no",
		"NotResponding 20":                                 "140",
		"NotResponding 20, recovered 139":                  "no",
		"NotResponding 20, withdrawn 100":                  "no",
		"NotResponding 20, DeviceOffline 25":               "32",
		"NotResponding 20, DeviceOffline 100":              "100",
		"NotResponding 20, DeviceOffline 150":              "140",
		"NotResponding 20, recovered 50, NotResponding 60": "180",
	} {
		if got := describeMove(testCase{outcome: dead}, observe(t, writes{}, reports)); got != want {
			t.Errorf("after %q the move is %s, want %s", reports, got, want)
		}
	}
}

func TestJudge(t *testing.T) {
	var (
		pauses  = writes{LongestPause: time.Minute}
		fails   = writes{FirstError: "EIO", LastError: "EROFS"}
		hangs   = writes{Pending: 3 * time.Minute}
		resumes = writes{FirstError: "EIO"}

		stalls  = testCase{outcome: ridesOut, want: by(30, stall)}
		dies    = testCase{outcome: dead, want: by(30, stall, deviceOffline)}
		returns = testCase{outcome: interrupted, want: by(30, deviceOffline)}
		unseen  = testCase{outcome: dead, limit: "not seen"}
	)
	for name, tc := range map[string]struct {
		testCase
		writes        writes
		reports, want string
	}{
		"a stall that ends":          {stalls, pauses, "NotResponding 20, recovered 70", ""},
		"a stall reported as error":  {stalls, pauses, "NotResponding 20, DeviceOffline 40, recovered 70", "needless move"},
		"a late report":              {stalls, pauses, "NotResponding 31, recovered 70", "not the expected report"},
		"a report that stays":        {stalls, pauses, "NotResponding 20, recovered 70, NotResponding 200", "the recovery is not reported"},
		"a false alarm":              {stalls, pauses, "NotResponding -5, recovered 70", "reported before the fault"},
		"a fault that does too much": {stalls, fails, "NotResponding 20, recovered 70", "the fault has missed its aim"},
		"an optional stall":          {testCase{outcome: ridesOut, want: mayStall}, pauses, "", ""},
		"a report where none is due": {testCase{outcome: unused}, writes{}, "DeviceFails 10", "not the expected report"},
		"a dead volume":              {dies, fails, "DeviceOffline 20, MountBroken 70", ""},
		"a volume that hangs":        {dies, hangs, "NotResponding 20", ""},
		"a miss":                     {dies, fails, "", "missed"},
		"a false recovery":           {dies, fails, "DeviceOffline 20, recovered 70", "the report of a dead volume has ended"},
		"changing reasons":           {dies, fails, "NotResponding 20, DeviceFails 30, DeviceOffline 40, DeviceFails 50", "too many reasons"},
		"a true recovery":            {returns, resumes, "DeviceOffline 20, recovered 70", ""},
		"a known limit":              {unseen, fails, "", ""},
		"a miss beside a limit":      {testCase{outcome: dead, want: mayStall, limit: "other"}, fails, "", "missed"},
		"a known needless move":      {testCase{outcome: ridesOut, want: by(20, mountBroken), limit: "moved"}, writes{}, "MountBroken 10", ""},
		"a known early end":          {testCase{outcome: dead, want: by(20, mountBroken), limit: endsEarly}, fails, "MountBroken 5, recovered 35", ""},
		"an end before the move":     {testCase{outcome: dead, want: by(20, mountBroken), limit: endsEarly}, fails, "MountBroken 5, recovered 10", "missed"},
		"a limit that is none":       {unseen, fails, "DeviceFails 10", "not the expected report"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := judge(tc.testCase, observe(t, tc.writes, tc.reports)); !strings.HasPrefix(got, tc.want) || tc.want == "" && got != "" {
				t.Errorf("the case fails with %q, want %q", got, tc.want)
			}
		})
	}
}

func TestACaseThatDidNotRunToItsEndFails(t *testing.T) {
	cases := []testCase{{name: "absent", outcome: ridesOut}, {name: "broken", outcome: ridesOut}, {name: "fine", outcome: ridesOut}}
	_, failed := renderTable(cases, map[string]observation{"broken": {End: observedFor, Error: "mkfs failed"}, "fine": {End: observedFor}})
	if got := strings.Join(failed, " "); got != "absent broken" {
		t.Errorf("the failed cases are %q, want absent and broken", got)
	}
}
