package drill

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// askForCut names the machine, and says what else its loss would do. pods are its stateful pods, the writer first.
func (d *drill) askForCut(pods []status.Pod) {
	writer := pods[0]
	d.Step("The writer runs on node %s, and has synced %d writes", d.seen.from, d.seen.synced)
	d.Say("")

	moving := namesOf(pods[1:], func(p status.Pod) bool { return moves(p.DeadNode) })
	staying := namesOf(pods[1:], func(p status.Pod) bool { return !moves(p.DeadNode) })
	doubled := namesOf(pods[1:], func(p status.Pod) bool { return p.DeadNode.SecondWriter })
	needPower := namesOf(pods, func(p status.Pod) bool { return moves(p.DeadNode) && p.PowerLoss.Result != "" && !moves(p.PowerLoss) })

	d.Say("This is a real failure for all pods of that node. Press Ctrl-C to do without it.")
	if len(moving) > 0 {
		d.Say("Also moved: %s.", text.Names(moving))
	}
	if len(staying) > 0 {
		d.Say("Not protected, and so maybe down until the machine is back: %s.", text.Names(staying))
	}
	if slices.ContainsFunc(pods[1:], func(p status.Pod) bool { return p.DeadNode.Unproven }) {
		d.Say("Their fence has not passed its test. If it does not hold, two nodes may write their volumes. Run fence test first.")
	}
	if len(doubled) > 0 {
		d.Say("Do not only unplug the network: %s could then get a second writer.", text.Names(doubled))
	}
	if writer.DeadNode.Way == status.PowerFence {
		d.Say("ha-sidecar will switch the machine off.")
	}

	d.Say("")
	d.Say("Now cut machine %s, and leave it so until the verdict. Do one of these:", d.seen.from)
	if len(doubled) == 0 {
		d.Say("  - unplug its network, which leaves the old pod running for the fence to stop")
	}
	d.Say("  - switch it off from a shell there: echo o | sudo tee /proc/sysrq-trigger")
	d.Say("  - switch it off at once at its BMC or hypervisor, without a shutdown")
	if len(needPower) == 0 {
		d.Say("  - pull its power cord")
	}
	d.Say("After each of these, you need a way to bring it back without its network.")
	d.Say("")
}

func namesOf(pods []status.Pod, matches func(status.Pod) bool) (names []string) {
	for _, p := range pods {
		if matches(p) {
			names = append(names, p.Namespace+"/"+p.Name)
		}
	}
	return names
}

// describe says that a stage has begun.
func (d *drill) describe(s stage) string {
	switch s {
	case waitingForCut:
		return "The writer on node " + d.seen.from + " still writes"
	case waitingForMove:
		return fmt.Sprintf("The writer is silent after write %d; waiting for ha-sidecar", d.seen.synced)
	case waitingForSuccessor:
		return "The old pod is deleted; waiting for its successor"
	case watching:
		return "The successor runs on node " + d.seen.to + "; watching for a second writer"
	default:
		return "The API server does not answer. The drill goes on once one does; if none does within 3 minutes, bring the machine back"
	}
}

func (d *drill) warnOfSecondWriter() {
	if d.seen.writes().HasLate() {
		d.Say("Switch machine %s off now: it may also write the volumes of the other pods that were moved.", d.seen.from)
	}
}

func (d *drill) showResult(result status.Drill) {
	if result.Move.From != "" {
		d.Say("")
		statuscmd.PrintTimeline(d.Out, result.Move)
	}

	d.Say("")
	d.Say("%s: %s.", result.Verdict, strings.TrimSuffix(result.Why, "."))
	d.warnOfSecondWriter()
}

func (d *drill) chooseNext(result status.Drill) status.Next {
	switch {
	case d.seen.writes().HasLate():
		return status.Next{
			Why:     "Once the machine has restarted, test the fence. ha-sidecar does not use one that has failed its test.",
			Command: "kubectl ha-sidecar fence test " + release.ShellWord(d.class),
		}
	case result.Verdict == status.DrillPassed:
		return status.Next{Why: "Before you bring machine " + d.seen.from + " back, see whether other pods are still being moved.", Command: statuscmd.AskAgain}
	case result.Verdict == status.DrillFailed:
		return status.Next{Why: "See what is down, and why. Then bring machine " + d.seen.from + " back.", Command: statuscmd.AskAgain}
	default:
		return status.Next{Why: "Try again when all nodes are Ready, and you can cut one.", Command: "kubectl ha-sidecar drill --run " + release.ShellWord(d.class)}
	}
}
