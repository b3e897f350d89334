package volume

// ShutdownTrust selects the nodes on which the cloud's shutdown taint proves that the machine is off.
// The zero value is TrustShutdownAuto.
type ShutdownTrust string

const (
	// TrustShutdownAuto trusts the taint on the platforms that cannot hibernate a machine, and elsewhere for a pod
	// that writes only the platform's own disks.
	TrustShutdownAuto ShutdownTrust = "auto"
	// TrustShutdownAlways trusts the taint on every node.
	TrustShutdownAlways ShutdownTrust = "always"
	// TrustShutdownNever is for clusters whose machines may hibernate.
	TrustShutdownNever ShutdownTrust = "never"
)

// Valid reports whether t is one of the constants, or zero.
func (t ShutdownTrust) Valid() bool {
	return t == "" || t == TrustShutdownAuto || t == TrustShutdownAlways || t == TrustShutdownNever
}
