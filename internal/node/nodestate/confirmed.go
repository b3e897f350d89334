package nodestate

import (
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
)

// confirmedPrefix and a boot ID are the value of a confirmation's taint, in format version 1. It differs from a
// machine fence's value, so that no version of ha-sidecar switches the machine on.
const confirmedPrefix = "confirmed-off."

// ConfirmationTaint records that a user has seen a boot end. fits is false if no taint can name that boot.
func ConfirmationTaint(bootID string) (taint v1.Taint, fits bool) {
	taint = v1.Taint{Key: OutOfServiceKey, Value: confirmedPrefix + bootID, Effect: v1.TaintEffectNoExecute}
	return taint, len(content.IsLabelValue(taint.Value)) == 0
}

// IsConfirmation reports whether confirm-off has set a taint, for any boot.
func IsConfirmation(taint v1.Taint) bool {
	return IsOutOfService(taint) && strings.HasPrefix(taint.Value, confirmedPrefix)
}

// ConfirmedBoot returns the boot that a confirmation's taint names.
func ConfirmedBoot(taint v1.Taint) string { return strings.TrimPrefix(taint.Value, confirmedPrefix) }

// DeclaresOff reports whether an out-of-service taint of the node counts for its current boot.
func DeclaresOff(node *v1.Node) bool {
	return Reported(node).findOffTaint(node, exceptShutdownTaint) != ""
}
