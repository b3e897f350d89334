package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// ReasonForecast is the event with a pod's forecast, for users who may read only their own namespace.
const ReasonForecast = "FailoverForecast"

// annotationForecast, on a pod or one of its claims, asks for that event.
const annotationForecast = "ha-sidecar.io/forecast"

func isEnabled(value string) bool { return value == "enabled" || value == "true" }

func isSwitch(value string) bool { return isEnabled(value) || value == "disabled" || value == "false" }

// recordForecasts records the event for each pod that asks for it, when its forecast has changed or is due again.
func (s *Surveyor) recordForecasts(last *survey) {
	problems := sets.New[string]()
	for _, p := range slices.Concat(s.cfg.Problems(), last.problems) {
		// An operator on one node concerns only its own pods, whose forecasts name it already. It may belong to another namespace.
		if !p.Warning && p.Code != status.OperatorOnOneNode {
			problems.Insert(p.Code)
		}
	}

	asking := sets.New[types.UID]()
	pods, _ := s.findDown().unprotect(last.pods)
	for i := range pods {
		p := &pods[i]
		pod := get[v1.Pod](s.pods, p.Namespace+"/"+p.Name)
		if pod == nil || !s.asksForForecast(pod) || !s.watches(p) {
			continue
		}

		asking.Insert(pod.UID)
		eventType, message := describeForecast(p, sets.List(problems))
		message = move.Subject{Sidecar: !s.cfg.Drivers.IsCluster()}.Reword(message)
		if s.recorded.Due(pod.UID, message, s.cfg.Clock.Now()) {
			s.cfg.Recorder.Event(pod, eventType, ReasonForecast, message)
		}
	}

	s.recorded.ForgetFunc(func(uid types.UID, _ string) bool { return !asking.Has(uid) })
}

func (s *Surveyor) asksForForecast(pod *v1.Pod) bool {
	if isEnabled(pod.Annotations[annotationForecast]) {
		return true
	}
	for _, name := range kube.ClaimNames(pod) {
		claim := get[v1.PersistentVolumeClaim](s.claims, pod.Namespace+"/"+name)
		if claim != nil && isEnabled(claim.Annotations[annotationForecast]) {
			return true
		}
	}
	return false
}

// describeForecast returns the event of a pod. It uses only codes and the table of reasons, because the message of a
// finding can name pods of other namespaces, which the event's reader may have no right to see.
func describeForecast(p *status.Pod, problems []string) (eventType, message string) {
	message = fmt.Sprintf("If its volume were lost, %s. If its machine hung, %s.", describeOutcome(p.LostPath), describeOutcome(p.DeadNode))
	if len(p.Unwatched) > 0 {
		message += " This forecast does not cover claim " + strings.Join(p.Unwatched, ", ") + "."
	}
	if len(problems) > 0 {
		message += " ha-sidecar has problems that may prevent a move (" + strings.Join(problems, ", ") + "); ask the cluster's administrator."
	}

	if p.LostPath.Protected() && p.DeadNode.Protected() && len(p.Unwatched)+len(problems) == 0 {
		return v1.EventTypeNormal, message
	}
	return v1.EventTypeWarning, message
}

func describeOutcome(o status.Outcome) string {
	switch {
	case o.Protected():
		return "the pod would move"
	case o.SecondWriter:
		row := move.SecondWriter.Forecast()
		return "ha-sidecar would not move the pod (" + cmp.Or(o.Reason, string(move.OnlyObserving)) + "), and " + row.Meaning + "; " + row.Remedy
	case o.Replaced && o.Result == status.Blocked:
		return "ha-sidecar would not move the pod (" + o.Reason + "), but Kubernetes would replace it without a fence"
	case o.Result == status.Blocked:
		row := move.Reason(o.Reason).Forecast()
		return move.Join(": ", "the pod would stay ("+o.Reason+")", move.Join("; ", row.Meaning, row.Remedy))
	case o.Observed:
		return "the pod would move only in enforce mode"
	case o.Unproven:
		return "the move would rely on a fence that is not proven"
	}
	return "the outcome is unknown"
}
