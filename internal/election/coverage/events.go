package coverage

// ReasonLeaseIgnored is on the Lease of ha-sidecar cluster, and names Leases that only look like an ha-sidecar's.
const ReasonLeaseIgnored = "LeaseIgnored"

// Reasons of the events of ha-sidecar cluster on a CSIDriver.
const (
	// ReasonDriverCovered: ha-sidecar cluster watches the driver's volumes.
	ReasonDriverCovered = "DriverCovered"
	// ReasonDriverLeftToSidecar: an ha-sidecar runs beside the driver, and moves its pods.
	ReasonDriverLeftToSidecar = "DriverLeftToSidecar"
	// ReasonDriverUnknown: --drivers names a CSIDriver that does not exist.
	ReasonDriverUnknown = "DriverUnknown"
)
