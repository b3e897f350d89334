package toleration

// The reasons of the events on a pod.
const (
	ReasonEvictionPrevented = "EvictionPrevented"
	ReasonEvictionAllowed   = "EvictionAllowed"
	ReasonPatchFailed       = "TolerationsNotChanged"
)
