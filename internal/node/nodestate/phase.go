package nodestate

// Phase is where a node stands, in one word. The phases are in the order of a failure; docs/concepts/node-states.md draws them.
// All else that is known of a node is evidence for a phase, or is what the limits and the hold make of it.
type Phase int

const (
	// Up is Ready with a current Lease. It ends before Ready does, because nodes that fail together do not become Unknown together.
	Up Phase = iota
	// NotReady means that the kubelet itself reports that it is not ready. It can still stop pods.
	NotReady
	// Overdue means that the node's Lease has expired, or that Kubernetes has given it up. The fault may be the API server's.
	Overdue
	// Failed means that live reads have confirmed that the node is down. It may still write.
	Failed
	// Off means that the machine is known not to run, so that its pods need no fence.
	Off
)

func (p Phase) String() string { return [...]string{"Up", "NotReady", "Overdue", "Failed", "Off"}[p] }

// Phase returns the last phase that the evidence supports.
func (s State) Phase() Phase {
	switch {
	case s.Off != "":
		return Off
	case s.Failed():
		return Failed
	case s.Heartbeat == LeaseExpired, !s.Responds():
		return Overdue
	case s.condition == notReady:
		return NotReady
	}
	return Up
}
