package app

import "github.com/ha-sidecar/ha-sidecar/internal/election/coverage"

// ReasonLeaseBlocked is on the Lease of a replaced sidecar that keeps ha-sidecar from leading.
const ReasonLeaseBlocked = "LeaseBlocked"

// ReasonLeaseIgnored is on the Lease of ha-sidecar cluster, and names Leases that only look like an ha-sidecar's.
const ReasonLeaseIgnored = coverage.ReasonLeaseIgnored

// Reasons of the events of ha-sidecar cluster on a CSIDriver.
const (
	// ReasonDriverCovered: ha-sidecar cluster watches the driver's volumes.
	ReasonDriverCovered = coverage.ReasonDriverCovered
	// ReasonDriverLeftToSidecar: an ha-sidecar runs beside the driver, and moves its pods.
	ReasonDriverLeftToSidecar = coverage.ReasonDriverLeftToSidecar
	// ReasonDriverUnknown: --drivers names a CSIDriver that does not exist.
	ReasonDriverUnknown = coverage.ReasonDriverUnknown
)
