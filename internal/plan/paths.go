package plan

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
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
		if storage == own || !storage.MayBeOneSystemWith(own) || first.IsZero() {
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
	kept := map[string]map[volume.Handle]bool{}

	for _, f := range failures {
		node := f.key.Node
		if c.counts(node) && mayNeedFence(c, f) {
			paths.Hangs = true
		}

		isUp := !down.Has(node) && !c.stateOf(node).Deleted()
		if isUp && !paths.MayBeDown && kept[node] == nil {
			kept[node] = findKeptVolumes(c, node)
		}

		switch {
		case kept[node][f.key.Handle]:
			// This path stays lost until a user acts, and must not hold up other pods for so long.
			continue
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

// findKeptVolumes returns whether each volume of a node's pods stays there, because no move will take any of its pods.
func findKeptVolumes(c *clusterView, node string) map[volume.Handle]bool {
	kept := map[volume.Handle]bool{}
	for _, p := range c.podsOn(node) {
		stays := move.LossByDeletion(p.pod) != "" || !isCovered(c, p) && p.pod.DeletionTimestamp == nil
		for _, u := range p.ownUses() {
			othersStay, isShared := kept[u.handle]
			kept[u.handle] = stays && (othersStay || !isShared)
		}
	}
	return kept
}
