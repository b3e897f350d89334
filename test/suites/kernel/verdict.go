package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// What is reported of a volume: the monitor's reasons, and names for the rest.
const (
	stall           = "NotResponding"
	deviceOffline   = "DeviceOffline"
	deviceFails     = "DeviceFails"
	readOnly        = "FilesystemReadOnly"
	mountBroken     = "MountBroken"
	filesystemFails = "FilesystemFails"
	writeFails      = "WriteFails"

	recovered = "recovered"
	withdrawn = "withdrawn"
	notClean  = "not clean"
	clean     = "clean"
)

// The leader's defaults: it confirms a report after the monitor's interval plus 2 s, and waits out a stall.
const (
	confirmAfter = 12 * time.Second
	stallTimeout = 2 * time.Minute
)

// observation is what the guest saw of one case. Its times count from the fault.
type observation struct {
	Reports []report `json:",omitempty"`
	Writes  writes
	End     time.Duration
	Notes   []string `json:",omitempty"`
	// Error is set if a step has failed.
	Error string `json:",omitempty"`
}

// report is a change of what the monitor reports.
type report struct {
	At      time.Duration
	Reason  string
	Message string `json:",omitempty"`
}

func (r report) failing() bool {
	return !slices.Contains([]string{recovered, withdrawn, notClean, clean}, r.Reason)
}

// writes is what the application saw.
type writes struct {
	LongestPause time.Duration
	// Pending is for how long the last write has not returned.
	Pending      time.Duration
	FirstErrorAt time.Duration
	// FirstError and LastError are names of errnos. LastError is empty if the last write succeeded.
	FirstError, LastError string
}

// outcome is what a fault does to the application. It decides what the monitor must do.
type outcome string

const (
	// ridesOut: no error, and no pause of 2 minutes. The pod must stay.
	ridesOut outcome = "rides it out"
	// dead: writes fail or hang to the end. The pod must move, and the report must stand.
	dead outcome = "is dead"
	// interrupted: writes work again, after errors or a longer pause. The pod must move, and the report must end.
	interrupted outcome = "is interrupted"
	// unused: nothing writes. Only the case's own expectation applies.
	unused outcome = "does not write"
)

func (w writes) outcome() outcome {
	switch {
	case w.LastError != "", w.Pending >= stallTimeout:
		return dead
	case w.FirstError != "", w.LongestPause >= stallTimeout:
		return interrupted
	}
	return ridesOut
}

// expectation is the report that a case must cause. The zero value allows no report at all.
type expectation struct {
	// reasons are alternatives: kernels differ.
	reasons []string
	// by is the latest time of the report. Zero allows the reasons, and demands none.
	by time.Duration
}

func by(seconds int, reasons ...string) expectation {
	return expectation{reasons, time.Duration(seconds) * time.Second}
}

func (e expectation) String() string {
	reasons := strings.Join(e.reasons, " or ")
	switch {
	case reasons == "":
		return "none"
	case e.by == 0:
		return "none or " + reasons
	}
	return reasons + " by " + seconds(e.by)
}

func (e expectation) metBy(reports []report) bool {
	if e.by == 0 {
		return !slices.ContainsFunc(reports, func(r report) bool { return r.failing() && !slices.Contains(e.reasons, r.Reason) })
	}
	return slices.ContainsFunc(reports, func(r report) bool { return r.At <= e.by && slices.Contains(e.reasons, r.Reason) })
}

// moveAt is when the leader would begin to move the pod. A stall and the errors that follow it are one
// failure, whose age counts from the first report.
func (o observation) moveAt() (at time.Duration, moves bool) {
	var since time.Duration
	for i, r := range o.Reports {
		if !r.failing() {
			continue
		}
		if i == 0 || !o.Reports[i-1].failing() {
			since = r.At
		}
		at = max(r.At, since+confirmAfter)
		if r.Reason == stall {
			at = since + stallTimeout
		}
		until := o.End
		if i+1 < len(o.Reports) {
			until = o.Reports[i+1].At
		}
		if at <= until {
			return at, true
		}
	}
	return 0, false
}

// maxReasons is what one outage may cost: a stall, an error, and the broken mount that it leaves.
const maxReasons = 3

// judge returns why the case has failed, or "".
func judge(c testCase, o observation) string {
	failing := slices.DeleteFunc(slices.Clone(o.Reports), func(r report) bool { return !r.failing() })
	switch {
	case o.Error != "":
		return o.Error
	case o.End == 0:
		return "the guest has not run the case"
	case c.outcome != unused && o.Writes.outcome() != c.outcome:
		return fmt.Sprintf("the fault has missed its aim: the application %s, and the case expects that it %s", o.Writes.outcome(), c.outcome)
	case len(failing) > 0 && failing[0].At < 0:
		return "reported before the fault"
	case len(failing) > maxReasons:
		return "too many reasons for one outage"
	}
	if why := judgeMove(c, o); why != "" {
		return why
	}
	if !c.want.metBy(o.Reports) {
		return "not the expected report"
	}
	return ""
}

func judgeMove(c testCase, o observation) string {
	_, moves := o.moveAt()
	stands := len(o.Reports) > 0 && o.Reports[len(o.Reports)-1].failing()
	switch {
	case c.outcome == unused, c.limit != "" && len(c.want.reasons) == 0: // the monitor is known not to see the fault
	case c.outcome == ridesOut && c.limit != "": // or to see one that the application does not
	case c.outcome == ridesOut && moves:
		return "needless move"
	case c.outcome != ridesOut && !moves:
		return "missed"
	case c.outcome == dead && c.limit != endsEarly && slices.ContainsFunc(o.Reports, func(r report) bool { return !r.failing() }):
		return "the report of a dead volume has ended"
	case c.outcome != dead && stands:
		return "the recovery is not reported"
	}
	return ""
}
