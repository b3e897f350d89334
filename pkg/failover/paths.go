package failover

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// findLostPaths describes to the limits each storage with a volume that is reported to fail. down are the nodes that count
// as failing whatever their volumes do.
func findLostPaths(c *clusterView, down sets.Set[string]) map[move.Storage]budget.Paths {
	byStorage := map[move.Storage][]failure{}
	for key := range c.verdicts {
		if f := c.failureOf(key); f.reported && !f.past {
			storage := c.storageOf(key.Handle)
			byStorage[storage] = append(byStorage[storage], f)
		}
	}

	paths := map[move.Storage]budget.Paths{}
	for storage := range byStorage {
		paths[storage] = describePaths(c, failuresWith(storage, byStorage), down)
	}
	return paths
}

// failuresWith returns the failures of one storage, and those of the driver's other classes that came together with its
// lost paths. One storage system may serve all those classes.
func failuresWith(own move.Storage, byStorage map[move.Storage][]failure) []failure {
	var first, last time.Time
	for _, f := range byStorage[own] {
		if !f.ofNode && !f.ofMount {
			first = move.Earlier(first, f.since)
			last = move.Latest(last, f.since)
		}
	}

	together := slices.Clone(byStorage[own])
	for storage, failures := range byStorage {
		if storage == own || storage.Driver != own.Driver || first.IsZero() {
			continue
		}
		for _, f := range failures {
			if first.Sub(f.since) <= budget.Together && f.since.Sub(last) <= budget.Together {
				together = append(together, f)
			}
		}
	}
	return together
}

func describePaths(c *clusterView, failures []failure, down sets.Set[string]) budget.Paths {
	paths := budget.Paths{Since: map[string]time.Time{}, MayBeDown: storageMayBeDown(c, failures)}
	lost, unconfirmed, classes := sets.New[string](), sets.New[string](), sets.New[string]()
	for _, f := range failures {
		node := f.key.Node
		if c.counts(node) && mayNeedFence(c, f) {
			paths.Hangs = true
		}

		isUp := !down.Has(node) && !c.stateOf(node).Deleted()
		switch {
		case isUp && countsAsFailing(c, f.key):
			lost.Insert(node)
		case isUp && !f.ofNode && mayCount(c, f):
			unconfirmed.Insert(node)
		default:
			continue
		}

		paths.Since[node] = move.Latest(paths.Since[node], f.since)
		classes.Insert(c.storageOf(f.key.Handle).Class)
	}

	paths.Lost = sets.List(lost)
	paths.Unconfirmed = sets.List(unconfirmed)
	paths.Classes = sets.List(classes.Delete(""))
	return paths
}
