package status

// Pod is a scheduled pod with a claim, and what would happen to it if its node failed now.
type Pod struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Node      string `json:"node"`
	// LostPath is the outcome if the node runs on, and reaches none of its volumes.
	LostPath Outcome `json:"lostPath,omitzero"`
	// DeadNode is the outcome if the node stops responding.
	DeadNode Outcome `json:"deadNode,omitzero"`
	// Stopped is the outcome if its platform stops the machine, or a user shuts it down.
	Stopped Outcome `json:"stopped,omitzero"`
	// PowerLoss is the outcome if the machine loses power together with its BMC.
	PowerLoss Outcome `json:"powerLoss,omitzero"`
	// Unwatched names the claims whose volumes are of another driver, or of none. In a Report, a pod with only
	// such claims may have no outcomes.
	Unwatched []string `json:"unwatched,omitempty"`
	// FencedByPeers names the claims that the sidecars of other drivers have to fence. Only the report of one sidecar has it.
	FencedByPeers []string `json:"fencedByPeers,omitempty"`
}

// Result says whether a pod would move.
type Result string

// The results, from best to worst.
const (
	// Moves: the move begins once the failure is confirmed.
	Moves Result = "Moves"
	// Delayed: it begins after a wait that ends by itself.
	Delayed Result = "Delayed"
	// Blocked: the pod stays until something in the cluster changes.
	Blocked Result = "Blocked"
	// Unknown: an installation that may watch the pod has given no forecast for it. Only a Status has this
	// result, and its reason is Unknown too.
	Unknown Result = "Unknown"
)

// Way is how a pod leaves its node.
type Way string

// The ways.
const (
	Eviction   Way = "Eviction"
	Fence      Way = "Fence"
	PowerFence Way = "PowerFence"
	MachineOff Way = "MachineOff"
)

// Outcome is what --failover-mode=enforce does about one failure of a pod.
type Outcome struct {
	Result Result `json:"result"`
	// Way is empty if the result is Blocked or Unknown.
	Way Way `json:"way,omitempty"`
	// Reason is a code of docs/reference/reasons.md. With the result Moves it is empty, or names a doubt.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
	Remedy  string `json:"remedy,omitempty"`
	// Observed is true if the installation only observes, and so moves nothing.
	Observed bool `json:"observed,omitempty"`
	// Unproven is true if the move relies on a fence that has not passed its test.
	Unproven bool `json:"unproven,omitempty"`
	// Replaced is true if ha-sidecar would leave the pod alone, and Kubernetes would start a successor without a fence.
	Replaced bool `json:"replaced,omitempty"`
	// SecondWriter is true if the pod and that successor could then both write a volume that is meant for one node.
	SecondWriter bool `json:"secondWriter,omitempty"`
}

// Protected reports whether the pod is moved safely, and without a person.
func (o Outcome) Protected() bool {
	moves := o.Result == Moves || o.Result == Delayed
	return moves && !o.Observed && !o.Unproven
}

// Protection counts the stateful pods.
type Protection struct {
	Pods     int      `json:"pods"`
	LostPath Coverage `json:"lostPath"`
	DeadNode Coverage `json:"deadNode"`
	// Stopped and PowerLoss count only the pods that have such an outcome.
	Stopped   Coverage `json:"stopped,omitzero"`
	PowerLoss Coverage `json:"powerLoss,omitzero"`
}

// Coverage divides the pods by their outcome in one kind of failure.
type Coverage struct {
	Protected int `json:"protected"`
	// Observed are those that --failover-mode=enforce would protect.
	Observed int `json:"observed,omitempty"`
	// Blocked has the others, by reason.
	Blocked map[string]int `json:"blocked,omitempty"`
}

// Add counts a pod.
func (p *Protection) Add(pod *Pod) {
	p.Pods++
	p.LostPath.add(pod.LostPath)
	p.DeadNode.add(pod.DeadNode)
	p.Stopped.add(pod.Stopped)
	p.PowerLoss.add(pod.PowerLoss)
}

func (c *Coverage) add(o Outcome) {
	switch {
	case o.Protected():
		c.Protected++
	case o.Result == Moves && !o.Unproven, o.Result == Delayed && !o.Unproven:
		c.Observed++
	case o.Result == "":
		return // no ha-sidecar has answered for the pod
	case c.Blocked == nil:
		c.Blocked = map[string]int{o.Reason: 1}
	default:
		c.Blocked[o.Reason]++
	}
}
