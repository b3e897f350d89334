package confirmation

const (
	// EventEnded on a Node: it has booted, and the taint of confirm-off was removed.
	EventEnded = "ConfirmedOffEnded"
	// EventWrong on a Node: the boot that a user confirmed off still runs.
	EventWrong = "ConfirmedOffButRunning"
)
