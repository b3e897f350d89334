package hold

import (
	"fmt"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Explain returns the reason why a hold lasts, and names the volumes that cannot be released yet.
func (h Hold) Explain(e Evidence) move.Finding {
	if h.Err != nil {
		return move.Finding{Reason: move.UnreadableRecord, Detail: "the record of its hold cannot be read", Remedy: "once the node has no old mounts, annotate it " + volume.AnnotationUnfence + "=REASON"}
	}

	var left, moving, fenced []string
	for _, v := range h.remaining(e) {
		left = append(left, v.PV)
		if e.Moving.Has(v.PV) {
			moving = append(moving, v.PV)
		} else if v.Fenced {
			fenced = append(fenced, v.PV)
		}
	}

	about := func(reason move.Reason, pvs []string) move.Finding {
		return move.Finding{Reason: reason, Detail: fmt.Sprintf("%s (%s)", reason.Row().Meaning, text.Names(pvs))}
	}
	state := nodestate.Reported(h.node)
	switch {
	case len(left) == 0 && e.Silent:
		return move.Finding{Reason: move.HeldUntilReady, Detail: "the node does not answer"}
	case len(left) == 0:
		return move.Finding{Reason: move.HeldForAddress, Detail: move.HeldForAddress.Row().Meaning}
	case len(moving) > 0:
		return about(move.HeldForMove, moving)
	case hasMachineFence(h.node):
		return about(move.HeldForPowerFence, left)
	case len(fenced) > 0 && state.Responds():
		return about(move.HeldUntilClean, fenced)
	case !state.Ready():
		return about(move.HeldUntilReady, left)
	}
	return about(move.HeldUntilRecovery, left)
}
