package capacity

import (
	"k8s.io/client-go/tools/record"
)

// Teller is the former name of Reporter.
//
// Deprecated: use Reporter.
type Teller = Reporter

// NewTeller is the former name of NewReporter.
//
// Deprecated: use NewReporter.
func NewTeller(cfg Config, recorder record.EventRecorder) (*Reporter, error) {
	return NewReporter(cfg, recorder)
}
