//go:build integration && real

package durability

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// cut is what was measured in one power cut on three machines. Its times count from the cut.
type cut struct {
	node string
	at   time.Time
	// lost has the roles of the machine, such as "ha-sidecar leader".
	lost     []string
	leaseAge time.Duration
	timeline postgres.Timeline
	// kubernetes has what Kubernetes did before the first commit, and elections each leadership that began by then.
	kubernetes, elections []string
	load                  string
	// preparation is the time before the cut. booted and released tell how long the machine took to return.
	preparation, booted, released time.Duration
}

func (c cut) String() string {
	return strings.Join([]string{
		fmt.Sprintf("%.1f s, on %s at %s and Lease age %.1f s; load %s",
			c.timeline.Committed.Seconds(), c.node, c.at.UTC().Format("15:04:05.0"), c.leaseAge.Seconds(), c.load),
		"it had:     " + list(c.lost),
		"steps:      " + c.timeline.String(),
		"Kubernetes: " + list(c.kubernetes),
		"elected:    " + list(c.elections),
		fmt.Sprintf("the rig:    prepared in %.0f s, node Ready again after %.0f s, released after %.0f s",
			c.preparation.Seconds(), c.booted.Seconds(), c.released.Seconds()),
	}, "\n")
}

func list(items []string) string { return cmp.Or(strings.Join(items, ", "), "none") }

func leaderRole(program string) string { return program + " leader" }

// findRoles returns what the cluster will lose with the node. It reads the cluster, and does not rely on the plan.
func (c *threeMachines) findRoles(ctx context.Context, node string) (roles []string) {
	for _, election := range c.deployed {
		for i, pod := range election.Pods() {
			role := leaderRole(election.Program)
			if i > 0 {
				role = election.Program + " standby"
			}

			if pod.Spec.NodeName == node {
				roles = append(roles, role)
				continue
			}

			servers, err := election.APIServersOf(ctx, pod)
			rig.Must(c.t, err)
			if len(servers) == 0 {
				c.t.Logf("the %s has no connection to an API server just now", role)
			}
			if slices.Contains(servers, node) {
				roles = append(roles, role+"'s connection")
			}
		}
	}

	for _, election := range c.builtIn {
		if last(election.Leaderships()).Node == node {
			roles = append(roles, leaderRole(election.Program))
		}
	}

	etcd, err := c.EtcdLeaderships()
	rig.Must(c.t, err)
	if last(etcd).Node == node {
		roles = append(roles, leaderRole("etcd"))
	}
	return roles
}

// readTimes adds the times of a failover to its cut. The machine must still be off.
func (c *threeMachines) readTimes(ctx context.Context, f postgres.Failover, measured *cut) {
	fenced := c.db.SidecarFenced
	if c.clusterMode {
		fenced = c.db.DetachFenced
	}

	var err error
	measured.timeline, err = fenced(ctx, f)
	rig.Must(c.t, err)

	measured.leaseAge = f.Began.Sub(last(c.Heartbeats(measured.node)))
	measured.kubernetes = c.kubernetesSteps(f, measured.timeline)

	etcd, err := c.EtcdLeaderships()
	rig.Must(c.t, err)
	measured.elections = electionsSince(f.Began, "etcd", etcd)
	for _, election := range slices.Concat(c.deployed, c.builtIn) {
		measured.elections = append(measured.elections, electionsSince(f.Began, election.Program, election.Leaderships())...)
	}
}

func (c *threeMachines) kubernetesSteps(f postgres.Failover, timeline postgres.Timeline) (steps []string) {
	if at, found := c.Machine(f.Old.Spec.NodeName).EndpointRemoved(f.Began); found {
		steps = append(steps, fmt.Sprintf("endpoint removed %.1f s", at.Sub(f.Began).Seconds()))
	}
	if timeline.Unknown != 0 {
		steps = append(steps, fmt.Sprintf("node Unknown %.1f s", timeline.Unknown.Seconds()))
	}

	successor := func(match func(*v1.Pod) bool) float64 {
		at, _ := c.Observer.First(f.Began, func(change rig.Change) bool {
			pod, ok := change.New.(*v1.Pod)
			return ok && pod.UID == f.New.UID && match(pod)
		})
		return at.Sub(f.Began).Seconds()
	}
	created := successor(func(*v1.Pod) bool { return true })
	scheduled := successor(func(pod *v1.Pod) bool { return pod.Spec.NodeName != "" })

	return append(steps, fmt.Sprintf("successor created %.1f s", created), fmt.Sprintf("scheduled to %s %.1f s", f.New.Spec.NodeName, scheduled))
}

func electionsSince(since time.Time, program string, leaderships []rig.Leadership) (elections []string) {
	for _, leadership := range leaderships {
		if leadership.Began.After(since) {
			elections = append(elections, fmt.Sprintf("%s on %s %.1f s", program, leadership.Node, leadership.Began.Sub(since).Seconds()))
		}
	}
	return elections
}

// summarize returns the times until the first commit: of all cuts, and of those with and without each leader.
func summarize(cuts []cut) string {
	var timelines []postgres.Timeline
	for _, c := range cuts {
		timelines = append(timelines, c.timeline)
	}
	lines := []string{spread(cuts), "medians of the steps: " + medians(timelines).String()}

	for _, program := range []string{"ha-sidecar", "csi-attacher", "kube-controller-manager"} {
		var with, without []cut
		for _, c := range cuts {
			if slices.Contains(c.lost, leaderRole(program)) {
				with = append(with, c)
			} else {
				without = append(without, c)
			}
		}

		if len(with) > 0 {
			lines = append(lines, fmt.Sprintf("with the %s: %s; without: %s", leaderRole(program), spread(with), spread(without)))
		}
	}
	return strings.Join(lines, "\n")
}

func spread(cuts []cut) string {
	if len(cuts) == 0 {
		return "no cut"
	}

	var times []time.Duration
	for _, c := range cuts {
		times = append(times, c.timeline.Committed)
	}
	return fmt.Sprintf("median of %d %.1f s, slowest %.1f s", len(times), median(times).Seconds(), slices.Max(times).Seconds())
}
