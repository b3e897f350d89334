package app

// ReasonLeaseBlocked is on the Lease of a replaced sidecar that keeps ha-sidecar from leading.
const ReasonLeaseBlocked = "LeaseBlocked"
