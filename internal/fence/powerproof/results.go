package powerproof

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

const (
	// ConfigMapName has the results of the power tests, in format version 1: one key for each tested method of a node.
	ConfigMapName = "ha-sidecar-power-proofs"
	// ReadInterval is how often the leader reads it.
	ReadInterval = 10 * time.Second
	// RequestTimeout bounds a read or a write of it.
	RequestTimeout = 10 * time.Second
)

// ConfigMapIn returns where the results of the ha-sidecar cluster in a namespace are stored.
func ConfigMapIn(client kubernetes.Interface, namespace string) kube.ConfigMap {
	return kube.ConfigMap{Client: client.CoreV1().ConfigMaps(namespace), Namespace: namespace, Name: ConfigMapName, Timeout: RequestTimeout}
}

// Outcome is what the tests have shown about a method.
type Outcome string

const (
	// Unproven means that there was no test, or that it showed nothing either way.
	Unproven Outcome = ""
	// Passed means that the method switches the machine of its node.
	Passed Outcome = "Passed"
	// Failed means that the method does not end the boot of its node.
	Failed Outcome = "Failed"
	// WrongMachine means that an agent names another machine. It is not stored.
	WrongMachine Outcome = "WrongMachine"
	// NotPermitted means that an agent reports no right to switch the machine. It is not stored either.
	NotPermitted Outcome = "NotPermitted"
)

// Result is a value of ConfigMapName.
type Result struct {
	Node    string      `json:"node"`
	Outcome Outcome     `json:"outcome,omitempty"`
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

// IsUnfinished reports whether a machine may be off for the test.
func (r Result) IsUnfinished() bool { return !r.OffUntil.IsZero() }

// IsVeto reports whether an agent's report rules the method out, whatever its tests have shown.
func (r Result) IsVeto() bool { return r.Outcome == WrongMachine || r.Outcome == NotPermitted }

// Encode returns the value that is stored.
func (r Result) Encode() string {
	value, _ := json.Marshal(r) // it has only strings and times
	return string(value)
}

// Results has the content of ConfigMapName, by KeyOf.
type Results map[string]Result

// indexByPattern returns the result that counts for the untested nodes of each pattern. A failure outweighs any pass.
func (all Results) indexByPattern() map[string]Result {
	byPattern := map[string]Result{}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		r := all[key]
		testsPattern := r.Pattern != "" && r.Outcome != Unproven
		if testsPattern && byPattern[r.Pattern].Outcome != Failed {
			byPattern[r.Pattern] = r
		}
	}
	return byPattern
}

// KeyOf returns the key of a method's test result. It changes with what the method switches, and not with its
// credentials or timeouts.
func KeyOf(node string, m power.Method) string {
	return fmt.Sprintf("%.200s_%s", node, power.Digest(node+"\n"+m.Target()))
}

// Parse reads the stored results. A value that cannot be read counts as a failure, because it may have been one.
func Parse(data map[string]string) Results {
	all := Results{}
	for key, value := range data {
		var r Result
		if json.Unmarshal([]byte(value), &r) != nil {
			node, _, _ := strings.Cut(key, "_")
			r = Result{Node: node, Outcome: Failed, Reason: "the stored result cannot be read"}
		}
		all[key] = r
	}
	return all
}

// FindTested returns the method of the node that a key is about, or nil if the file no longer has it.
func FindTested(f *power.File, node *v1.Node, key string) power.Method {
	for _, m := range power.MethodsOf(f.DevicesOf(node)) {
		if KeyOf(node.Name, m) == key {
			return m
		}
	}
	return nil
}

// MachineOf returns the value of Result.Machine for a Node.
func MachineOf(node *v1.Node) string {
	return power.Digest(node.Spec.ProviderID + "\n" + strings.ToLower(node.Status.NodeInfo.SystemUUID))
}

// Tests are the stored results, indexed for many questions.
type Tests struct {
	Results   Results
	byPattern map[string]Result
}

// NewTests indexes the results.
func NewTests(all Results) Tests { return Tests{Results: all, byPattern: all.indexByPattern()} }

// Of returns the stored result that counts for a method of a node.
func (t Tests) Of(node *v1.Node, m power.Method) Result {
	own := t.Results[KeyOf(node.Name, m)]

	// A node's own pass counts only for the machine that was tested, since the Node may have registered again from
	// another. Otherwise the result of its providerID entry counts, if it has one.
	switch {
	case own.Outcome == Failed, own.Outcome == Passed && own.Machine == MachineOf(node):
		return own
	default:
		return t.byPattern[m.Pattern()]
	}
}
