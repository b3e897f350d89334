package status

// Next is the one step that brings the set-up closer to protecting all pods.
type Next struct {
	// Why explains the step, and says what has to be done by hand before its command.
	Why string `json:"why"`
	// Command can be pasted into a shell.
	Command string `json:"command"`
	// Edit is set if the step is a change to the user's files, which no command can make. It has the chart's values, or the
	// flags, each as KEY=VALUE and separated by blanks. Why says where they go.
	Edit string `json:"edit,omitempty"`
}

// Release says how an installation is set up, and so where its settings are changed. Only a Status has it.
type Release struct {
	// Name is that of the Helm release. It is empty if Helm has only rendered the manifests, as with Argo CD.
	Name string `json:"name,omitempty"`
	// Source names the object of Flux or Argo CD that applies the installation, and would undo any other change.
	Source string `json:"source,omitempty"`
	// Workload is the Deployment or StatefulSet that has the container, as KIND NAMESPACE/NAME.
	Workload string `json:"workload,omitempty"`
	// Settings is empty for ha-sidecar's own chart.
	Settings Settings `json:"settings,omitempty"`
	// ValuesKey is where a parent chart has our values, such as haSidecar.
	ValuesKey string `json:"valuesKey,omitempty"`
	// RollingOut is true while pods with earlier settings run.
	RollingOut bool `json:"rollingOut,omitempty"`
	// RefusedMonitor names the DaemonSet of the node monitor if Pod Security refuses its pods.
	RefusedMonitor string `json:"refusedMonitor,omitempty"`
	// KubeletDir is set if the node plugins register below another directory than the node monitor looks in.
	KubeletDir string `json:"kubeletDir,omitempty"`
}

// Settings says what writes the arguments of ha-sidecar's container.
type Settings string

// The ways to install ha-sidecar, apart from its own chart.
const (
	ByParentChart Settings = "ParentChart"
	ByInject      Settings = "Inject"
	ByHand        Settings = "Hand"
)

// Class is a StorageClass that declares a storage fence, or whose fence is worth testing.
type Class struct {
	Name   string `json:"name"`
	Driver string `json:"driver"`
	// Fence is detach or network.
	Fence    string `json:"fence"`
	Declared bool   `json:"declared,omitempty"`
	// Listed is true if the driver is known to have this fence, so that a pass of its test declares it.
	Listed bool `json:"listed,omitempty"`
	// InUse is true if the class has a volume that a pod could write.
	InUse bool       `json:"inUse,omitempty"`
	Test  TestResult `json:"test"`
}

// TestResult sums up the tests of a class, of which each access mode and backend needs one.
type TestResult string

// The test results.
const (
	Untested     TestResult = "Untested"
	PartlyPassed TestResult = "PartlyPassed"
	Passed       TestResult = "Passed"
	// Failed: at least one test has failed.
	Failed TestResult = "Failed"
)

// NeedsTest reports whether fence test, without arguments, tests the class.
func (c Class) NeedsTest() bool {
	if c.Declared {
		return c.Test == Untested || c.Test == PartlyPassed
	}

	// An earlier pass declares nothing: the user may have decided against the fence since.
	return c.Listed && c.Test != Failed
}

// Attacher is a driver's own csi-attacher that is not prepared for the failure of its node.
type Attacher struct {
	Driver string `json:"driver"`
	// Nodes are those of its ready pods.
	Nodes []string `json:"nodes"`
	// NeedsReplica is true if it runs on one node, and its driver may have a second replica.
	NeedsReplica bool `json:"needsReplica,omitempty"`
	// UnreadyPods counts its other pods, which are not ready and not being deleted.
	UnreadyPods int `json:"unreadyPods,omitempty"`
	// MayUndoDetach is true if it could attach a fenced volume again after its node was frozen.
	MayUndoDetach bool `json:"mayUndoDetach,omitempty"`
}
