package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
)

// attachDetachUser is the controller whose limit of requests decides how soon a full node's volumes have moved.
const attachDetachUser = "system:serviceaccount:kube-system:attachdetach-controller"

// Requests counts the requests of the attach-detach controller, by names such as "get nodes/".
type Requests map[string]int

// requestsDuring counts from the first step of the moves to their last attach. Failed requests use up the limit too.
func (l auditLog) requestsDuring(moves []Sample) Requests {
	if len(moves) == 0 {
		return nil
	}

	first := slices.MinFunc(moves, func(a, b Sample) int { return a.Accepted.Compare(b.Accepted) }).Accepted
	last := slices.MaxFunc(moves, func(a, b Sample) int { return a.Attached.Compare(b.Attached) }).Attached

	counts := Requests{}
	for _, r := range l.attachDetach {
		if !r.received.Before(first) && !r.received.After(last) {
			counts[r.action]++
		}
	}
	return counts
}

// printRequests prints the counts of the failover beside those of the script.
func printRequests(w io.Writer, failover, script Requests) {
	all := maps.Clone(script)
	maps.Copy(all, failover)

	_, _ = fmt.Fprintf(w, "\n  %-42s %10s %7s\n", "requests of the attach-detach controller", "ha-sidecar", "script")
	for _, action := range slices.Sorted(maps.Keys(all)) {
		_, _ = fmt.Fprintf(w, "  %-42s %10d %7d\n", action, failover[action], script[action])
	}
}
