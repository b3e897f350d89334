package capacity

import (
	"fmt"
	"hash/fnv"

	"k8s.io/apimachinery/pkg/util/validation"
)

// These names are external-provisioner's, so that either program can manage the other's objects.
const (
	// LabelDriver is the name of the driver.
	LabelDriver = "csi.storage.k8s.io/drivername"
	// LabelManagedBy identifies the controller: ManagedByCentral, or ManagedBy(node) with --node-deployment.
	LabelManagedBy = "csi.storage.k8s.io/managed-by"
	// ManagedByCentral identifies a controller for the whole cluster.
	ManagedByCentral = "external-provisioner"

	namePrefix = "csisc-"
)

// ManagedBy returns the value of LabelManagedBy for a node's controller: ManagedByCentral, a dash and the node
// name. If that is too long for a label, the prefix is shortened and hashed. If it is still too long, a hash
// of the whole replaces the node name.
func ManagedBy(node string) string {
	const hashLength = 8
	full := ManagedByCentral + "-" + node
	if len(full) <= validation.LabelValueMaxLength {
		return full
	}
	keep := validation.LabelValueMaxLength - len(node) - hashLength - 2
	if keep <= 0 {
		return ManagedByCentral + "-" + shortHash(full)
	}
	return ManagedByCentral[:keep] + "-" + shortHash(ManagedByCentral) + "-" + node
}

// shortHash is FNV-1a of 32 bits, in eight digits.
func shortHash(s string) string {
	h := fnv.New32a()
	_, _ = h.Write([]byte(s)) // it never fails
	return fmt.Sprintf("%08x", h.Sum32())
}
