package failover

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// DebugPage words the last plan for /debug/failover.
type DebugPage struct {
	Answers []Explanation  `json:"answers"`
	Brake   status.Breaker `json:"brake"`
}

// Explanation words the decision about one volume on one node.
type Explanation struct {
	Key     volume.Key  `json:"key"`
	PV      string      `json:"pv,omitempty"`
	Action  move.Effect `json:"action"`
	Reasons []Argument  `json:"reasons"`
	// Pods and Volumes must move together.
	Pods    []string `json:"pods,omitempty"`
	Volumes []string `json:"volumes,omitempty"`
	// Staying has, by name, the pods that use one of these volumes and do not move.
	Staying map[string]Argument `json:"staying,omitempty"`
}

// Argument words a finding.
type Argument struct {
	Code    move.Reason `json:"code"`
	Action  move.Effect `json:"action"`
	Message string      `json:"message"`
}

// DebugPage describes the last plan.
func (c *Controller) DebugPage() DebugPage {
	p := c.Plan()
	page := DebugPage{Brake: p.Breaker}
	for _, vol := range p.Volumes {
		page.Answers = append(page.Answers, answerOf(vol, p.Nodes[vol.Key.Node].Subject))
	}
	return page
}

// Explain returns the answers about the volumes that a pod uses, or moves with. There are none for a pod with healthy
// volumes, or one that does not exist.
func (c *Controller) Explain(namespace, name string) (answers []Explanation, err error) {
	p, running := c.current()
	if !running {
		return nil, errNotRunning
	}

	isPod := func(pod *v1.Pod) bool { return pod.Namespace == namespace && pod.Name == name }
	for _, vol := range p.Volumes {
		movesAlong := vol.Move != nil && slices.ContainsFunc(vol.Move.Pods, isPod)
		if movesAlong || slices.ContainsFunc(c.PodsUsing(vol.Key.Handle), isPod) {
			answers = append(answers, answerOf(vol, p.Nodes[vol.Key.Node].Subject))
		}
	}
	return answers, nil
}

func answerOf(vol plan.Volume, subject move.Subject) Explanation {
	word := func(f move.Finding) Argument {
		return Argument{Code: f.Reason, Action: f.Effect(), Message: f.EventMessage(subject)}
	}

	a := Explanation{Key: vol.Key, PV: vol.PV, Action: vol.Findings.Effect(), Pods: podNamesOf(vol.Move), Staying: map[string]Argument{}}
	for _, f := range vol.Findings {
		a.Reasons = append(a.Reasons, word(f))
	}
	if vol.Move == nil {
		return a
	}

	for _, moved := range vol.Move.Volumes {
		a.Volumes = append(a.Volumes, moved.PV)
		for _, staying := range moved.Staying {
			a.Staying[move.PodName(staying.Pod)] = word(staying.Why)
		}
	}
	return a
}
