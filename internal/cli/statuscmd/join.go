package statuscmd

import (
	"cmp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Summarize returns the status of all namespaces, and the exit code that the command has for it.
func Summarize(reports []status.Report) (status.Status, int) {
	s := join(reports, subject{})
	return s, exitCode(s, subject{})
}

// join makes one status of the reports of all installations, and narrows it to the subject's namespace.
func join(reports []status.Report, about subject) status.Status {
	s := status.Status{TypeMeta: metav1.TypeMeta{APIVersion: status.APIVersion, Kind: "Status"}, Namespace: about.namespace, Pods: []status.Pod{}}
	elsewhere := func(names ...string) bool {
		return about.namespace != "" && len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, about.namespace+"/") })
	}
	downElsewhere := func(o status.Outage) bool { return elsewhere(o.Namespace + "/" + o.Name) }
	down := joinOutages(reports)
	s.Down = slices.DeleteFunc(down, downElsewhere)
	s.DownElsewhere = len(down) - len(s.Down)
	var all []status.Pod
	surveys := 0
	for _, r := range reports {
		in := r.Instance
		if !in.LeftToCluster {
			surveys++
		}
		in.Outages = slices.DeleteFunc(slices.Clone(in.Outages), downElsewhere)
		in.Moves = slices.DeleteFunc(in.Moves, func(m status.Move) bool { return elsewhere(m.Pods...) })
		in.PastMoves = slices.DeleteFunc(in.PastMoves, func(m status.PastMove) bool { return elsewhere(m.Claims...) })
		s.Instances, all = append(s.Instances, in), append(all, r.Pods...)
	}
	compare := func(a, b status.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	}
	slices.SortStableFunc(all, compare)
	installed := move.Subject{Sidecar: !slices.ContainsFunc(s.Instances, func(in status.Instance) bool { return in.Name == volume.ClusterName })}
	for len(all) > 0 {
		n := 1
		for n < len(all) && compare(all[0], all[n]) == 0 {
			n++
		}
		limitByPeers(all[:n])
		pod := all[0]
		for _, other := range all[1:n] {
			pod = joinPod(pod, other)
		}
		// Each survey has all stateful pods, whatever their driver.
		if pod, all = withUnwatched(pod, installed, n >= surveys), all[n:]; about.namespace == "" || pod.Namespace == about.namespace {
			s.Pods = append(s.Pods, pod)
			s.Protection.Add(&pod)
		} else {
			s.Elsewhere.Add(&pod)
		}
	}
	return s
}

// joinPod joins two installations' outcomes. Each acts on the paths to its own volumes, so the worse one counts.
// Either can move the pod off a dead node, so there the better one does.
func joinPod(a, b status.Pod) status.Pod {
	if len(a.Unwatched) > len(b.Unwatched) {
		a, b = b, a
	}
	unwatched := slices.DeleteFunc(slices.Clone(a.Unwatched), func(claim string) bool { return !slices.Contains(b.Unwatched, claim) })
	// An installation that watches none of the claims keeps no other from moving the pod, even if it is for opt-in.
	bystander := len(unwatched) == len(a.Unwatched) && len(unwatched) < len(b.Unwatched)
	if !bystander && isWorse(b.LostPath, a.LostPath) {
		a.LostPath = b.LostPath
	}
	if isBetter(b.DeadNode, a.DeadNode) {
		a.DeadNode = b.DeadNode
	}
	if isBetter(b.Stopped, a.Stopped) {
		a.Stopped = b.Stopped
	}
	if isBetter(b.PowerLoss, a.PowerLoss) {
		a.PowerLoss = b.PowerLoss
	}
	a.Unwatched = unwatched
	return a
}

// isWorse and isBetter both prefer any outcome to none.
func isWorse(o, than status.Outcome) bool {
	if o.Result == "" {
		return false
	}
	return than.Result == "" || rank(o) > rank(than)
}

func isBetter(o, than status.Outcome) bool {
	if o.Result == "" {
		return false
	}

	knowsMore := o.Result == status.Blocked && lacksFence(than.Reason) && !lacksFence(o.Reason) && !move.IsChosen(move.Reason(o.Reason))
	return than.Result == "" || rank(o) < rank(than) || knowsMore
}

// rank orders outcomes from best to worst.
func rank(o status.Outcome) int {
	return slices.Index([]bool{o.Protected() && o.Result == status.Moves, o.Protected(), o.Unproven && !o.Observed, o.Observed, true}, true)
}

// lacksFence reports whether an installation refuses only because it has no fence. Another one that has a fence, and
// refuses too, knows what really keeps the pod.
func lacksFence(reason string) bool {
	return move.Reason(reason) == move.NoFence || move.Reason(reason) == move.AttachNotRequired
}

// withUnwatched gives a pod the outcomes that no installation has. complete is false if one has not reported the pod.
func withUnwatched(pod status.Pod, installed move.Subject, complete bool) status.Pod {
	missing := status.Outcome{
		Result: status.Unknown, Reason: string(status.Unknown),
		Message: "no ha-sidecar has a forecast for all volumes of pod " + pod.Namespace + "/" + pod.Name + " now",
		Remedy:  "resolve the problems of each installation; if there are none, ask again in a minute",
	}
	if complete && len(pod.Unwatched) > 0 {
		missing = status.Outcome{
			Result: status.Blocked, Reason: string(move.NotWatched), Remedy: installed.Reword(move.NotWatched.Forecast().Remedy),
			Message: "no ha-sidecar watches the volume of claim " + strings.Join(pod.Unwatched, ", "),
		}
	}
	if len(pod.Unwatched) > 0 && pod.LostPath.Result != status.Blocked {
		pod.LostPath = missing
	}
	pod.LostPath, pod.DeadNode = cmp.Or(pod.LostPath, missing), cmp.Or(pod.DeadNode, missing)
	return pod
}

// allSurveyed reports whether every installation has given its pods.
func allSurveyed(s status.Status) bool {
	return !slices.ContainsFunc(s.Instances, func(in status.Instance) bool { return in.SurveyedAt.IsZero() && !in.LeftToCluster })
}

// isEmpty reports whether every installation has answered, and none knows a pod or a move.
func isEmpty(s status.Status) bool {
	return len(s.Pods)+len(s.Down) == 0 && allSurveyed(s) && !slices.ContainsFunc(s.Instances, func(in status.Instance) bool { return len(in.Moves)+len(in.PastMoves) > 0 })
}

// isLeftOut reports whether a pod stays because that is best for it, or its owner wants it. Both outcomes must show
// that, since they can come from installations with different scopes.
func isLeftOut(pod status.Pod) bool {
	isIntended := func(o status.Outcome) bool {
		return move.IsChosen(move.Reason(o.Reason)) || move.Reason(o.Reason) == move.LeftToKubernetes
	}
	return isIntended(pod.LostPath) && isIntended(pod.DeadNode)
}

func isAtRisk(pod status.Pod) bool {
	protected := pod.LostPath.Protected() && pod.DeadNode.Protected()
	return !isLeftOut(pod) && !protected
}

// isStuck reports whether a real move is refused or fails, which a forecast cannot always know.
func isStuck(m status.Move) bool {
	return m.Message != "" && m.Step != status.Waiting && m.Step != status.Observed && !move.IsChosen(move.Reason(m.Reason))
}

// exitCode is 0 only if all is known, and well.
func exitCode(s status.Status, about subject) (code int) {
	namesPods := about.pod != "" || about.workload.name != ""
	lacksThePod := namesPods && len(s.Pods) == 0
	incomplete := !allSurveyed(s) || lacksThePod
	if incomplete || len(s.Down) > 0 || slices.ContainsFunc(s.Pods, isAtRisk) {
		code = exitUnprotected
	}
	for _, in := range s.Instances {
		if slices.ContainsFunc(in.Moves, isStuck) {
			code = exitUnprotected
		}
		for _, p := range in.Problems {
			switch {
			case slices.Contains([]string{status.Unreachable, status.NoEndpoint}, p.Code):
				return exitNoAnswer
			case !p.Warning:
				code = exitUnprotected
			}
		}
	}
	return code
}
