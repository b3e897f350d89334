package plantest

import (
	"regexp"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// namespacedObject matches how today's messages name an object in a namespace, or a namespace.
var namespacedObject = regexp.MustCompile(`(pod|claim|with|name) [a-z0-9-]+/|no Namespace | default/`)

// mustNameNothingToStrangers panics if an event in a namespace without pods would name an object of another. So each test
// of the planner also checks that the findings it reaches know the namespaces that they name.
func mustNameNothingToStrangers(p plan.Plan) {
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
			if message := finding.EventMessageIn("strangers", p.Nodes[vol.Key.Node].Subject); namespacedObject.MatchString(message) {
				panic("a finding lacks Naming, so another namespace would get this event: " + message)
			}
		}
	}
}
