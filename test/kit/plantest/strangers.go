package plantest

import (
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// mustNameNothingToStrangers panics if an event in a namespace without pods would name a namespace of the world. So each
// test of the planner also checks that the findings it reaches know the namespaces that they name.
func (w *World) mustNameNothingToStrangers(p plan.Plan) {
	var namespaces []string
	for _, claim := range w.claims {
		if !slices.Contains(namespaces, claim.Namespace) {
			namespaces = append(namespaces, claim.Namespace)
		}
	}

	for _, vol := range p.Volumes {
		findings := slices.Clone(vol.Findings)
		if vol.Leads {
			for _, moved := range vol.Move.Volumes {
				for _, staying := range moved.Staying {
					findings = append(findings, staying.Why)
				}
			}
		}

		for _, finding := range findings {
			message := finding.EventMessageIn("strangers", p.Nodes[vol.Key.Node].Subject)
			for _, namespace := range namespaces {
				if strings.Contains(message, " "+namespace+"/") || strings.Contains(message, "Namespace "+namespace) {
					panic("a finding lacks Naming, so another namespace would get this event: " + message)
				}
			}
		}
	}
}
