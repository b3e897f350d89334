package statuscmd

import (
	"cmp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// join makes one status of the reports of all installations, and narrows it to the subject's namespace.
func join(reports []status.Report, about subject) status.Status {
	s := status.Status{TypeMeta: metav1.TypeMeta{APIVersion: status.APIVersion, Kind: "Status"}, Namespace: about.namespace, Pods: []status.Pod{}}
	elsewhere := func(names ...string) bool {
		return about.namespace != "" && len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, about.namespace+"/") })
	}
	var all []status.Pod
	for _, r := range reports {
		in := r.Instance
		in.Moves = slices.DeleteFunc(in.Moves, func(m status.Move) bool { return elsewhere(m.Pods...) })
		in.PastMoves = slices.DeleteFunc(in.PastMoves, func(m status.PastMove) bool { return elsewhere(m.Claims...) })
		s.Instances, all = append(s.Instances, in), append(all, r.Pods...)
	}
	compare := func(a, b status.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	}
	slices.SortStableFunc(all, compare)
	for len(all) > 0 {
		pod := all[0]
		for all = all[1:]; len(all) > 0 && compare(pod, all[0]) == 0; all = all[1:] {
			pod = joinPod(pod, all[0])
		}
		if pod = withUnwatched(pod); about.namespace == "" || pod.Namespace == about.namespace {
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
	if b.LostPath.Result != "" && (a.LostPath.Result == "" || rank(b.LostPath) > rank(a.LostPath)) {
		a.LostPath = b.LostPath
	}
	if b.DeadNode.Result != "" && (a.DeadNode.Result == "" || rank(b.DeadNode) < rank(a.DeadNode)) {
		a.DeadNode = b.DeadNode
	}
	a.Unwatched = slices.DeleteFunc(a.Unwatched, func(claim string) bool { return !slices.Contains(b.Unwatched, claim) })
	return a
}

// rank orders outcomes from best to worst.
func rank(o status.Outcome) int {
	return slices.Index([]bool{o.Protected() && o.Result == status.Moves, o.Protected(), o.Observed, true}, true)
}

// withUnwatched gives a pod the outcomes that no installation has.
func withUnwatched(pod status.Pod) status.Pod {
	unwatched := status.Outcome{
		Result: status.Blocked, Reason: string(move.NotWatched), Remedy: move.NotWatched.Row().Remedy,
		Message: "no ha-sidecar watches the volume of claim " + strings.Join(pod.Unwatched, ", "),
	}
	if len(pod.Unwatched) > 0 && pod.LostPath.Result != status.Blocked {
		pod.LostPath = unwatched
	}
	pod.LostPath, pod.DeadNode = cmp.Or(pod.LostPath, unwatched), cmp.Or(pod.DeadNode, unwatched)
	return pod
}

// isUnknown reports whether every installation has answered, and none knows a pod or a move.
func isUnknown(s status.Status) bool {
	return len(s.Pods) == 0 && !slices.ContainsFunc(s.Instances, func(in status.Instance) bool {
		return in.SurveyedAt.IsZero() || len(in.Moves)+len(in.PastMoves) > 0
	})
}

// unprotected counts the pods of a coverage that are not protected against their owners' will.
func unprotected(c status.Coverage) int {
	n := c.Observed
	for reason, pods := range c.Blocked {
		if !move.IsChosen(move.Reason(reason)) {
			n += pods
		}
	}
	return n
}

// exitCode is 0 only if all is known, and well.
func exitCode(s status.Status) (code int) {
	if unprotected(s.Protection.LostPath)+unprotected(s.Protection.DeadNode) > 0 {
		code = exitUnprotected
	}
	for _, in := range s.Instances {
		for _, p := range in.Problems {
			switch {
			case slices.Contains([]string{status.Unreachable, status.NoEndpoint, status.TooOld}, p.Code):
				return exitNoAnswer
			case !p.Warning:
				code = exitUnprotected
			}
		}
		if in.SurveyedAt.IsZero() {
			code = exitUnprotected
		}
	}
	return code
}
