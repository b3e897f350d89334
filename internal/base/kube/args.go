package kube

import (
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
)

// never is a period that no process is expected to outlast.
const never = 365 * 24 * time.Hour

// trimArgs keeps what the functions below need.
func trimArgs(c *v1.Container) (args []string) {
	if EnablesFencing(*c) {
		args = append(args, "--enable-fencing")
	}
	if NeverReconciles(*c) {
		args = append(args, "--reconcile-sync="+never.String())
	}
	return args
}

// NeverReconciles reports whether a container has the flag by which external-attacher compares its cache with the
// driver's list only once, at its start. A period of zero is no such value: it is a busy loop.
func NeverReconciles(c v1.Container) bool {
	var period time.Duration
	args := slices.Concat(c.Command, c.Args)
	for i, arg := range args {
		name, value, hasValue := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		if name != "reconcile-sync" {
			continue
		}
		if !hasValue && i+1 < len(args) {
			value = args[i+1]
		}
		period, _ = time.ParseDuration(value) // zero for a reference to a variable
	}
	return period >= never
}

// EnablesFencing reports whether a container has the flag by which ceph-csi blocks nodes that are out of service.
func EnablesFencing(c v1.Container) (enabled bool) {
	for _, arg := range slices.Concat(c.Command, c.Args) {
		if name, value, hasValue := strings.Cut(strings.TrimLeft(arg, "-"), "="); name == "enable-fencing" {
			isTrue, _ := strconv.ParseBool(value) // the driver does not start with an invalid value
			enabled = isTrue || !hasValue
		}
	}
	return enabled
}
