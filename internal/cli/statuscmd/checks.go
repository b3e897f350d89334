package statuscmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// listChecks returns the lines of the overview. What holds for several installations is listed once.
func (sc screen) listChecks(s status.Status) (checks []check) {
	// A spare node that is down changes no verdict.
	colorOfFailure := red
	if exitCode(s, sc.about) == 0 {
		colorOfFailure = yellow
	}

	var ofInstances []check
	for _, in := range s.Instances {
		ofInstances = append(ofInstances, sc.checkInstance(in, colorOfFailure)...)
	}

	for _, c := range slices.Concat(ofInstances, sc.checkForecasts(s), sc.checkBlocked(s), sc.checkMoves(s), checkProblems(s), sc.checkLastMove(s)) {
		if !slices.Contains(checks, c) {
			checks = append(checks, c)
		}
	}
	return checks
}

func (sc screen) checkInstance(in status.Instance, colorOfFailure style) []check {
	name := "ha-sidecar beside " + in.Name
	if in.Name == volume.ClusterName {
		name = "ha-sidecar cluster"
	}

	switch {
	case in.Mode == "" && in.Leader == "":
		return []check{{red, name + " has no leader"}}
	case in.Mode == "":
		return []check{{red, name + ": no answer from the leader " + in.Leader}}
	case in.LeftToCluster:
		return []check{{green, name + " leaves the failover to ha-sidecar cluster"}}
	case !in.Acting:
		return []check{{red, name + " is not acting"}}
	}

	settings := check{red, fmt.Sprintf("%s %s: mode %s, fence %s", name, in.Version, in.Mode, in.Fence)}
	if in.Mode == "enforce" {
		settings.color = green
	}
	if in.Scope == "opt-in" {
		settings.text += ", for pods that opt in"
	}

	switch {
	case in.Mode == "off":
		return []check{settings}
	case in.SurveyedAt.IsZero():
		return []check{settings, {yellow, "The pods are not counted yet; ask again in a few seconds"}}
	}
	return slices.Concat([]check{settings}, sc.checkNodes(in, colorOfFailure))
}

// describeNodeFailure words a value of --node-failure.
func describeNodeFailure(value string) string {
	after := "about a minute"
	if silence, _ := nodestate.ParseSilence(value); silence > 0 { // the leader has refused any other value
		after = fmt.Sprintf("%g s", silence.Seconds())
	}
	return "after " + after + " of silence (nodeFailure=" + value + ")"
}

func (sc screen) checkNodes(in status.Instance, colorOfFailure style) (checks []check) {
	if in.NodeFailure != "" {
		checks = append(checks, check{green, "A node counts as dead " + describeNodeFailure(in.NodeFailure)})
	}
	checks = append(checks, sc.checkLimit(in, colorOfFailure))

	// A node that is down is held, and has no monitor, as a matter of course.
	up := slices.DeleteFunc(slices.Clone(in.Nodes), func(n status.Node) bool { return !n.NotReadySince.IsZero() })
	checks = append(checks, sc.warnOfNodes("Held", up, func(n status.Node) string { return n.Hold })...)
	checks = append(checks, sc.warnOfNodes("Not monitored", up, func(n status.Node) string { return n.Unmonitored })...)

	if sc.now.Sub(in.SurveyedAt) > staleSurveyAfter {
		checks = append(checks, check{green, "The pods were counted " + sc.age(in.SurveyedAt) + " ago, and again on the nodes that have changed"})
	}
	return checks
}

// warnOfNodes has one line for each cause that some of the nodes have.
func (sc screen) warnOfNodes(label string, nodes []status.Node, causeOf func(status.Node) string) (checks []check) {
	names := map[string][]string{}
	for _, n := range nodes {
		if cause := causeOf(n); cause != "" {
			names[cause] = append(names[cause], n.Name)
		}
	}

	for _, cause := range slices.Sorted(maps.Keys(names)) {
		checks = append(checks, check{yellow, label + ": " + sc.names(names[cause]) + ": " + cause})
	}
	return checks
}

// staleSurveyAfter is the age from which the screen says how old the totals are.
const staleSurveyAfter = time.Minute

// checkLimit says which nodes fail, or else how many may. While one fails, only the forecasts know what a further failure
// would do.
func (sc screen) checkLimit(in status.Instance, colorOfFailure style) check {
	b := in.Breaker
	down := listDownNodes(status.Status{Instances: []status.Instance{in}})
	failing := sc.names(sets.List(sets.New(slices.Concat(b.Failing, b.Excluded, down)...)))

	switch {
	case b.State == status.BreakerOpen:
		return check{red, fmt.Sprintf("The circuit breaker is open until a trial move at %s. Failing: %s", text.Time(b.Until), failing)}
	case b.State == status.BreakerHalfOpen:
		return check{red, "The circuit breaker is half-open, and allows only trial moves. Failing: " + cmp.Or(failing, "none")}
	case failing != "":
		return check{colorOfFailure, "Failing: " + failing}
	case b.Limit < 0:
		return check{green, "No node fails; the circuit breaker is off"}
	}
	return check{green, fmt.Sprintf("No node fails; pods move while at most %d of %d fail", b.Limit, b.Nodes)}
}

// checkForecasts has a line for each assumed failure. It leaves out a stop or a power loss that ends like a hang.
func (sc screen) checkForecasts(s status.Status) (checks []check) {
	coverages := coveragesOf(s.Protection)
	leftOut := countPods(s.Pods, isLeftOut)

	for i, c := range coverages {
		isLikeHang := i >= decisive && c.Protected == s.Protection.DeadNode.Protected && c.Observed == s.Protection.DeadNode.Observed
		if c.Protected+c.Observed+len(c.Blocked) == 0 || isLikeHang {
			continue
		}

		color, count, notes := wordCoverage(i, c, s.Protection.Pods, leftOut)
		checks = append(checks, check{color, strings.TrimSpace(forecasts[i].label) + " " + count + notes})
	}

	if other := s.Elsewhere; other.Pods > 0 {
		c := check{green, fmt.Sprintf("In other namespaces (add -A): %d of %d would move", min(other.LostPath.Protected, other.DeadNode.Protected), other.Pods)}
		if len(other.LostPath.Blocked)+len(other.DeadNode.Blocked)+other.DeadNode.Observed > 0 {
			c.color = yellow
		}
		checks = append(checks, c)
	}
	return checks
}

// checkBlocked has a line for each cause that keeps pods from moving. A node that is down has its own.
func (sc screen) checkBlocked(s status.Status) (checks []check) {
	for _, g := range groupBlocked(s.Pods) {
		isForDownNode := g.reason == string(move.BreakerOpen) && (len(listDownNodes(s)) > 0 || !sc.breakersClosed)
		if g.color == normal || isForDownNode {
			continue
		}

		message := premise.ReplaceAllString(g.example.Message, "")
		checks = append(checks, check{g.color, fmt.Sprintf("%s (%s): %s", sc.obstacle(g.reason), sc.firstNames(g.pods, 1), message)})
	}
	return checks
}

// checkMoves lists the moves that keep no pod down, and yet do not end.
func (sc screen) checkMoves(s status.Status) (checks []check) {
	for _, in := range s.Instances {
		for _, m := range in.Moves {
			if isStuck(m) {
				what := cmp.Or(sc.firstNames(m.Pods, 1), "volume "+sc.firstNames(m.Volumes, 1))
				checks = append(checks, check{red, fmt.Sprintf("The move of %s is stuck (%s): %s", what, cmp.Or(m.Reason, string(m.Step)), cmp.Or(m.Why, m.Message))})
			}
		}
	}
	return checks
}

// checkProblems has one line for each code, and those of errors first.
func checkProblems(s status.Status) (checks []check) {
	type kind struct {
		code    string
		warning bool
	}

	var kinds []kind
	messages := map[kind][]string{}
	for _, p := range problemsOf(s.Instances) {
		k := kind{p.Code, p.Warning}
		if messages[k] == nil {
			kinds = append(kinds, k)
		}
		messages[k] = append(messages[k], p.Message)
	}

	for _, warning := range []bool{false, true} {
		for _, k := range kinds {
			if k.warning == warning {
				checks = append(checks, describeProblem(k.code, warning, messages[k]))
			}
		}
	}
	return checks
}

func describeProblem(code string, warning bool, messages []string) check {
	if len(messages) > 1 {
		code += fmt.Sprintf(" (%d times)", len(messages))
	}

	c := check{red, code + ": " + messages[0]}
	if warning {
		c.color = yellow
	}
	return c
}

// checkLastMove names the newest move, unless the screen ends in its outcome.
func (sc screen) checkLastMove(s status.Status) []check {
	moves := listPastMoves(s)
	if len(moves) == 0 || sc.describeOutcome(s) != "" {
		return nil
	}
	return []check{{green, fmt.Sprintf("The last move was %s ago; kubectl ha-sidecar history lists all", sc.age(moves[0].Ended))}}
}
