package agentspec

import "time"

// The bounds of the growing pause between two reads of a machine that is being switched.
const (
	PollMin = time.Second
	PollMax = 8 * time.Second
)

// MaxRequests is what a call of that length counts against a platform's HourlyQuota. An agent that is killed at its
// timeout could not report the true number.
func MaxRequests(action string, took time.Duration) int {
	if action != ActionOff && action != ActionOn {
		return 1
	}
	// Two reads surround the request and the read of its result. Three more come before the pause has grown.
	const fixed = 7
	return fixed + int(took/PollMax)
}
