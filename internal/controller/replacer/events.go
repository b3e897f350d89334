package replacer

// The reasons of the events on a pod of a failed node.
const (
	ReasonReplaced      = "FailoverReplacedPod"
	ReasonReplaceFailed = "FailoverReplaceFailed"
)
