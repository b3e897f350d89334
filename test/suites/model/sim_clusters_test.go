package model

import (
	"cmp"
	"fmt"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// cluster is the size and the workloads of a random world. The zero value leaves a setup as it is.
type cluster struct {
	nodes         int
	quickKubelets bool
	nodeMonitor   bool
	nfs           nfsUse
	// These have the nodes of one StatefulSet's replicas, of Deployments that share a ReadWriteMany claim, and of
	// Deployments that each have a ReadWriteOnce claim.
	replicasOn, shareUsersOn, diskUsersOn []string
}

func (h *history) drawCluster(leastNodes int) cluster {
	c := cluster{nodes: leastNodes + h.random.IntN(13-leastNodes), quickKubelets: h.oneIn(3)}
	c.nodeMonitor = !h.about("node monitor").oneIn(3)
	someNodes := func(n int) (names []string) {
		for _, i := range h.random.Perm(min(5, c.nodes))[:n] {
			names = append(names, fmt.Sprint("n", i))
		}
		return names
	}
	c.replicasOn, c.shareUsersOn, c.diskUsersOn = someNodes(oneOf(h, 0, 2, 3)), someNodes(oneOf(h, 0, 2, 3)), someNodes(oneOf(h, 0, 1))
	return c
}

// apply returns a setup with this cluster and the default limit.
func (c cluster) apply(s setup) setup {
	if c.nodes == 0 {
		return s
	}
	s.nodes, s.quickKubelets, s.defaultLimit, s.fullLifecycle = c.nodes, c.quickKubelets, true, true
	s.nodeMonitor = s.nodeMonitor || c.nodeMonitor || c.nfs != ""
	s.nfs = c.nfs
	prepare := s.prepare
	s.prepare = func(w *world) {
		c.addWorkloads(w)
		if prepare != nil {
			prepare(w)
		}
	}
	return s
}

func (c cluster) addWorkloads(w *world) {
	w.logf("the cluster is %+v, with the flags %v", c, w.commonFlags)
	if len(c.replicasOn) > 0 {
		w.addReplicas("db-set", c.replicasOn...)
	}
	for i, node := range c.shareUsersOn {
		w.addShareUser(fmt.Sprint("wiki", i), node, "share")
	}
	for i, node := range c.diskUsersOn {
		w.addDiskUser(fmt.Sprint("db-app", i), node)
	}
}

// lastMachine returns the last of the machines that the world began with.
func (w *world) lastMachine() *machine { return w.machines[cmp.Or(w.setup.nodes, 5)-1] }

// drawFences returns a setup for each way to fence a node.
func (h *history) drawFences() map[string]setup {
	return map[string]setup{
		"detach":  {detachFence: true, noPower: true},
		"power":   {},
		"both":    {detachFence: true},
		"sidecar": {sidecar: true, idle: true, noPower: true, storageFence: oneOf(h, classfence.Detach, classfence.Network)},
	}
}
