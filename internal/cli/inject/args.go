package inject

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// flags is a command line, by the flags' names without dashes. A flag without a value has "true".
type flags map[string]string

var (
	// reference also matches $$, with which Kubernetes escapes a reference to a variable.
	reference = regexp.MustCompile(`\$\$|\$\([^)]+\)`)
	// listFlags add up if they are repeated. Of any other flag, the last value counts.
	listFlags = []string{"feature-gates", "resizer-feature-gates", "leader-election-labels", "controllers", "fence-addresses"}
)

// commandLine returns a container's arguments, including those in its command.
func commandLine(c v1.Container) []string {
	return slices.Concat(c.Command[min(1, len(c.Command)):], c.Args)
}

// flagsOf returns a container's flags, with the variables filled in whose values are in the manifest.
func flagsOf(c v1.Container) (flags, error) {
	known := map[string]string{}
	expand := func(text string) string {
		return reference.ReplaceAllStringFunc(text, func(ref string) string {
			if value, found := known[ref]; found {
				return value
			}
			return ref
		})
	}
	for _, variable := range c.Env {
		if ref := "$(" + variable.Name + ")"; variable.ValueFrom == nil {
			known[ref] = expand(variable.Value)
		} else {
			delete(known, ref)
		}
	}
	args := commandLine(c)
	for i := range args {
		args[i] = expand(args[i])
	}
	return parseFlags(args)
}

// isVariable reports whether a value is only known in the running pod.
func isVariable(value string) bool { return strings.Contains(value, "$(") }

// parseFlags reads a command line. It refuses one that would not mean the same once it is written as --name=value.
func parseFlags(args []string) (flags, error) {
	parsed := flags{}
	for flag := range kube.Flags(args) {
		if flag.Name == "" {
			return nil, fmt.Errorf("has the argument %q, which is no flag", flag.Value)
		}
		if flag.Separate && strings.EqualFold(flag.Value, "false") {
			return nil, fmt.Errorf("has --%s and %s as two arguments, which switches that flag on", flag.Name, flag.Value)
		}

		parsed.add(flag.Name, flag.Value)
	}
	return parsed, nil
}

func (f flags) add(name, value string) {
	if slices.Contains(listFlags, name) && f[name] != "" {
		value = f[name] + "," + value
	}
	f[name] = value
}

func (f flags) valueOr(name, fallback string) string {
	if value, given := f[name]; given {
		return value
	}
	return fallback
}

// withoutVariables returns the flags that can be checked outside the pod. The endpoint's host may be a variable.
func (f flags) withoutVariables() flags {
	known := maps.Clone(f)
	maps.DeleteFunc(known, func(name, value string) bool { return isVariable(value) && name != "http-endpoint" })
	return known
}

func (f flags) isOn(name string) bool {
	on, _ := strconv.ParseBool(f[name])
	return on
}

// requiresProof reports whether an ha-sidecar with these flags uses a fence only once it has passed its test.
func (f flags) requiresProof() bool {
	_, given := f["require-proof"]
	return !given || f.isOn("require-proof")
}

// runs reports whether an ha-sidecar with these flags runs a controller.
func (f flags) runs(c controller) bool {
	listed := strings.Split(f.valueOr("controllers", "*"), ",")
	optIn := c == resizer || c == snapshotter
	return kube.ControllerEnabled(listed, string(c), optIn)
}

// args returns the command line in alphabetical order.
func (f flags) args() (args []string) {
	for _, name := range slices.Sorted(maps.Keys(f)) {
		args = append(args, "--"+name+"="+f[name])
	}
	return args
}
