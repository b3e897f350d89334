package budget

import "github.com/ha-sidecar/ha-sidecar/internal/moving/move"

// known keeps the answers about whole circuits for one decision. Each reads all failing nodes, and in a mass failure
// each of those nodes asks.
type known struct {
	domains      map[circuitState]Domain
	unconfirmed  map[circuitState]move.Findings
	descriptions map[circuitState]string
}

// circuitState is all that such an answer depends on, besides the Observation and the Limits.
type circuitState struct {
	circuit Circuit
	// own is the circuit's breaker, and passed the one that its moves must pass.
	own, passed Breaker
}

func newKnown() *known {
	return &known{domains: map[circuitState]Domain{}, unconfirmed: map[circuitState]move.Findings{}, descriptions: map[circuitState]string{}}
}

// recall returns an answer about a circuit, and finds it only once. The answer is read-only.
func recall[T any](b *Budget, answers map[circuitState]T, circuit Circuit, find func(Circuit) T) T {
	state := circuitState{circuit, b.ledger.Breakers[circuit], b.breakerOf(circuit)}
	answer, found := answers[state]
	if !found {
		answer = find(circuit)
		answers[state] = answer
	}
	return answer
}

// domainOf returns the failures that count in a circuit.
func (b *Budget) domainOf(circuit Circuit) Domain {
	return recall(b, b.known.domains, circuit, func(circuit Circuit) Domain { return b.domainWith(circuit, nil) })
}

// checkUnconfirmed makes a move wait while the failures that are not confirmed yet would exceed the limit.
func (b *Budget) checkUnconfirmed(circuit Circuit) move.Findings {
	return recall(b, b.known.unconfirmed, circuit, b.findUnconfirmed)
}

// describeMassFailure says why a circuit's breaker has opened.
func (b *Budget) describeMassFailure(circuit Circuit) string {
	return recall(b, b.known.descriptions, circuit, b.wordMassFailure)
}
