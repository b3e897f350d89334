package kube

import (
	"fmt"
	"os"
	"strconv"
	"time"
)

// pingAfter is how long a connection may be idle before it gets a ping, and how long the answer may take.
const pingAfter = 2 * time.Second

// DropDeadConnectionsSoon makes the clients that are created afterwards leave an API server within seconds if its machine
// loses power. client-go takes 45 s, which outlasts a leader's Lease.
//
// client-go reads these timers only from the environment, so only a command may call this. A variable that the user
// has set stays.
func DropDeadConnectionsSoon() error {
	for _, name := range []string{"HTTP2_READ_IDLE_TIMEOUT_SECONDS", "HTTP2_PING_TIMEOUT_SECONDS"} {
		if os.Getenv(name) != "" {
			continue
		}
		if err := os.Setenv(name, strconv.Itoa(int(pingAfter/time.Second))); err != nil {
			return fmt.Errorf("setting %s: %w", name, err)
		}
	}
	return nil
}
