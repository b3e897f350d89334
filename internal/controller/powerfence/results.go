package powerfence

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

// ProofsConfigMap has the results of the power tests, in format version 1: one key for each tested method of a node.
const ProofsConfigMap = "ha-sidecar-power-proofs"

// outcome is what the tests have shown about a method.
type outcome string

const (
	// unproven means that there was no test, or that it showed nothing either way.
	unproven outcome = ""
	passed   outcome = "Passed"
	// failed means that the method does not end the boot of its node.
	failed outcome = "Failed"
	// wrongMachine and notPermitted come from an agent's report, and are not stored.
	wrongMachine outcome = "WrongMachine"
	notPermitted outcome = "NotPermitted"
)

// result is a value of ProofsConfigMap.
type result struct {
	Node    string      `json:"node"`
	Outcome outcome     `json:"outcome,omitempty"`
	Reason  string      `json:"reason,omitempty"`
	Time    metav1.Time `json:"time"`
	// Machine changes if the Node registers again from another machine, for which the test proves nothing.
	Machine string `json:"machine"`
	// Pattern identifies the providerID entry that the method is from, if any. A result counts for all nodes of that entry.
	Pattern string `json:"pattern,omitempty"`
	// Account identifies the account of a built-in agent. A pass shows that it has the right to switch machines.
	Account string `json:"account,omitempty"`
	// BootID is the boot that the test switches off.
	BootID string `json:"bootID,omitempty"`
	// OffUntil is set while a machine may be off for the test. After that time the test counts as interrupted.
	OffUntil metav1.Time `json:"offUntil,omitzero"`
}

func (r result) isUnfinished() bool { return !r.OffUntil.IsZero() }

// isVeto reports whether an agent's report rules the method out, whatever its tests have shown.
func (r result) isVeto() bool { return r.Outcome == wrongMachine || r.Outcome == notPermitted }

func (r result) encode() string {
	value, _ := json.Marshal(r) // it has only strings and times
	return string(value)
}

// results has the content of ProofsConfigMap, by resultKey.
type results map[string]result

// byPattern returns the result that counts for the untested nodes of each pattern. A failure outweighs any pass.
func (all results) byPattern() map[string]result {
	byPattern := map[string]result{}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		r := all[key]
		testsPattern := r.Pattern != "" && r.Outcome != unproven
		if testsPattern && byPattern[r.Pattern].Outcome != failed {
			byPattern[r.Pattern] = r
		}
	}
	return byPattern
}

// resultKey returns the key of a method's test result. It changes with what the method switches, and not with its
// credentials or timeouts.
func resultKey(node string, m power.Method) string {
	return fmt.Sprintf("%.200s_%s", node, power.Digest(node+"\n"+m.Target()))
}

// parseResults reads the stored results. A value that cannot be read counts as a failure, because it may have been one.
func parseResults(data map[string]string) results {
	all := results{}
	for key, value := range data {
		var r result
		if json.Unmarshal([]byte(value), &r) != nil {
			node, _, _ := strings.Cut(key, "_")
			r = result{Node: node, Outcome: failed, Reason: "the stored result cannot be read"}
		}
		all[key] = r
	}
	return all
}

// findTested returns the method of the node that a key is about, or nil if the file no longer has it.
func findTested(f *power.File, node *v1.Node, key string) power.Method {
	for _, m := range power.MethodsOf(f.DevicesOf(node)) {
		if resultKey(node.Name, m) == key {
			return m
		}
	}
	return nil
}

func machineOf(node *v1.Node) string {
	return power.Digest(node.Spec.ProviderID + "\n" + strings.ToLower(node.Status.NodeInfo.SystemUUID))
}
