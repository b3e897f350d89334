package kube

import (
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
)

// never is a period that no process is expected to outlast.
const never = 365 * 24 * time.Hour

// Flag is one flag of a container's command line.
type Flag struct {
	// Name has no leading dashes, and "-" in place of "_". It is empty for an argument that is no flag.
	Name string
	// Value is "true" for a flag without one. For an argument that is no flag, it is that argument.
	Value string
	// Separate is true if the value is an argument of its own. A boolean flag does not read such a value, and is on.
	Separate bool
}

var flagSyntax = regexp.MustCompile(`^--?[a-zA-Z]`)

// Flags reads -name=value, --name=value, --name value and --name. It skips empty arguments, which charts render.
func Flags(args []string) iter.Seq[Flag] {
	return func(yield func(Flag) bool) {
		for i := 0; i < len(args); i++ {
			if args[i] == "" {
				continue
			}

			flag := firstFlag(args[i:])
			if !yield(flag) {
				return
			}
			if flag.Separate {
				i++
			}
		}
	}
}

// firstFlag returns the flag with which args begin.
func firstFlag(args []string) Flag {
	if !flagSyntax.MatchString(args[0]) {
		return Flag{Value: args[0]}
	}

	name, value, hasValue := strings.Cut(strings.TrimLeft(args[0], "-"), "=")
	name = strings.ReplaceAll(name, "_", "-")
	switch {
	case hasValue:
		return Flag{Name: name, Value: value}
	case len(args) == 1, args[1] == "", flagSyntax.MatchString(args[1]):
		return Flag{Name: name, Value: "true"}
	}
	return Flag{Name: name, Value: args[1], Separate: true}
}

// ControllerEnabled reports whether the items of --controllers enable a controller. As in kube-controller-manager,
// "name" enables it and "-name" disables it. "*" enables all that are neither disabled nor optIn.
func ControllerEnabled(items []string, name string, optIn bool) bool {
	if slices.Contains(items, "-"+name) {
		return false
	}

	byDefault := slices.Contains(items, "*") && !optIn
	return byDefault || slices.Contains(items, name)
}

// TrimArgs returns only the flags that NeverReconciles and EnablesFencing read, for a cached pod.
func TrimArgs(c *v1.Container) (args []string) {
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
	for flag := range Flags(slices.Concat(c.Command, c.Args)) {
		if flag.Name == "reconcile-sync" {
			period, _ = time.ParseDuration(flag.Value) // zero for a reference to a variable
		}
	}
	return period >= never
}

// EnablesFencing reports whether a container has the flag by which ceph-csi blocks nodes that are out of service.
func EnablesFencing(c v1.Container) (enabled bool) {
	for flag := range Flags(slices.Concat(c.Command, c.Args)) {
		if flag.Name == "enable-fencing" {
			isTrue, _ := strconv.ParseBool(flag.Value) // the driver does not start with an invalid value
			enabled = isTrue || flag.Separate
		}
	}
	return enabled
}
