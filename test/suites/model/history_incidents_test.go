package model

import (
	"fmt"
	"time"
)

// This file adds troubles of the storage to the histories of W14, and workloads for which an eviction is not free.

// These storageFaults are also failures of their node. A reboot is one until the kubelet is back.
const (
	stallOfANode         = "a stall"
	rebootWithFsck       = "a reboot with a long fsck"
	rebootWithLatePlugin = "a reboot with a late plugin"
)

// lossOfAClass is a failure of its node only for the volumes of archiveClass.
const lossOfAClass = "a loss of the second StorageClass"

// lossOfHandles is a NAS that comes back with new file handles, which leaves all its mounts stale.
const lossOfHandles = "a NAS that loses its handles"

// fsckTakes outlasts the kubelet's call, so the kubelet reports errors meanwhile.
const fsckTakes = 5 * time.Minute

var storageFaults = map[string]fault{
	stallOfANode: {
		func(_ *world, m *machine) {
			m.losePaths()
			m.ioHangs = m.on
		},
		func(_ *world, m *machine) {
			clear(m.broken)
			m.ioHangs = false
		},
	},
	"a stall of the whole storage": {func(w *world, _ *machine) { w.setStorage(storageStalls) }, restoreStorage},
	"all nodes boot before the storage": {
		func(w *world, _ *machine) {
			w.setStorage(storageFails)
			for _, m := range w.machines {
				w.rebootIfOn(m)
			}
		},
		restoreStorage,
	},
	rebootWithFsck: {
		func(w *world, m *machine) {
			w.slowMounts[firstPodOf(m.name)] = slowMount{stage: fsckTakes}
			w.rebootIfOn(m)
		},
		func(*world, *machine) {},
	},
	rebootWithLatePlugin: {
		func(w *world, m *machine) {
			m.pluginDown = true
			w.rebootIfOn(m)
		},
		(*world).registerPlugins,
	},
	"the next node cannot mount": {
		func(w *world, _ *machine) {
			w.mountError = func(m *machine, _ string) string {
				if m == w.lastMachine() {
					return storageIsAway
				}
				return ""
			}
		},
		func(w *world, _ *machine) { w.mountError = nil },
	},
}

func restoreStorage(w *world, _ *machine) { w.setStorage(storageWorks) }

func (w *world) rebootIfOn(m *machine) {
	if m.on {
		w.reboot(m)
	}
}

// effect returns what an incident does, and whether that is a failure of its node.
func (i incident) effect() (_ fault, failsNode bool) {
	if f, found := nodeFaults[i.fault]; found {
		return f, true
	}
	if f, found := nodeDeletions[i.fault]; found {
		return f, true
	}
	if i.fault == lossOfHandles {
		return fault{func(w *world, _ *machine) { w.loseHandles() }, func(*world, *machine) {}}, false
	}
	if i.fault == lossOfAClass {
		return fault{func(_ *world, m *machine) { m.lostClass = archiveClass }, func(_ *world, m *machine) { m.lostClass = "" }}, false
	}
	if f, found := storageFaults[i.fault]; found {
		return f, i.fault == stallOfANode || i.fault == rebootWithFsck || i.fault == rebootWithLatePlugin
	}
	return sideFaults[i.fault], false
}

// drawFailingNode spares the last node, which takes the successors.
func (h *history) drawFailingNode(c cluster) string {
	return fmt.Sprint("n", h.random.IntN(min(4, c.nodes-1)))
}

// drawStorageIncident gives half of the histories one of storageFaults. In a third of those, nothing else fails.
func (p *pairedHistory) drawStorageIncident(h *history) {
	if h.oneIn(2) {
		return
	}
	if h.oneIn(3) {
		p.incidents = nil
	}

	name, _ := pick(h, storageFaults)
	lasts := oneOf(h, h.seconds(20, 120), h.seconds(120, 600))
	p.incidents = append(p.incidents, incident{name, h.drawFailingNode(p.cluster), h.seconds(30, 240), lasts})
}

// drawNAS puts the volumes of half of the histories on a NAS, which loses its handles in a third of those.
func (p *pairedHistory) drawNAS(h *history) {
	p.cluster.nfs = h.drawNFS(p.detach)
	p.neighbours = p.neighbours.fitting(p.cluster.nfs)
	if p.cluster.nfs != "" && h.oneIn(3) {
		p.incidents = append(p.incidents, incident{lossOfHandles, "n0", h.seconds(30, 240), time.Second})
	}
}

// fragilePods has the nodes of a Job, of a pod with an ephemeral volume, and of peers. Each may be empty.
type fragilePods struct {
	jobOn, ephemeralOn string
	peersOn            []string
}

func (h *history) drawFragilePods(c cluster) fragilePods {
	return fragilePods{
		jobOn:       oneOf(h, "", "", h.drawFailingNode(c)),
		ephemeralOn: oneOf(h, "", "", h.drawFailingNode(c)),
		peersOn:     oneOf(h, nil, nil, []string{"n0", "n1", "n2"}),
	}
}

// addTo gives each workload a namespace of its own.
func (f fragilePods) addTo(w *world) {
	if f.jobOn != "" {
		w.inNamespace("batch", func() { w.addJob("db-job", f.jobOn, 2*comparedFor) })
	}
	if f.ephemeralOn != "" {
		w.inNamespace("cache", func() { w.addEphemeralUser("db-cache", f.ephemeralOn) })
	}
	if f.peersOn != nil {
		w.inNamespace("quorum", func() { w.addPeers("db-peers", f.peersOn...) })
	}
}
