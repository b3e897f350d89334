package postgres

import (
	"context"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"
)

const (
	commitEvery  = 20 * time.Millisecond
	connectEvery = 500 * time.Millisecond
)

// load has one client for each pod that the database ever had, on that pod's node. So a pod that Kubernetes
// has given up goes on committing for as long as it can.
type load struct {
	db     *Database
	cancel context.CancelFunc
	done   sync.WaitGroup
	Recorder
}

// inherit returns a load for a copy of the database that has all commits acknowledged before the instant. Its own
// numbers follow all that the copy may have.
func (l *load) inherit(instant time.Time) *load {
	l.mu.Lock()
	defer l.mu.Unlock()
	copied := &load{}
	copied.commits = slices.DeleteFunc(slices.Clone(l.commits), func(c Commit) bool { return c.Acknowledged.After(instant) })
	copied.last.Store(l.last.Load())
	return copied
}

func (l *load) start(ctx context.Context, db *Database) {
	l.db = db
	ctx, l.cancel = context.WithCancel(ctx)
	var connected sync.Map
	l.done.Go(func() {
		wait.UntilWithContext(ctx, func(ctx context.Context) {
			pod := db.Pod()
			if pod == nil || pod.Status.PodIP == "" {
				return
			}
			if _, has := connected.LoadOrStore(pod.UID, true); !has {
				l.done.Go(func() {
					defer connected.Delete(pod.UID)
					l.CommitUntilError(ctx, db.client(ctx, pod, "psql", PsqlFlags()...), commitEvery, "current_setting('cluster_name')")
				})
			}
		}, connectEvery)
	})
}

func (l *load) stop() {
	l.cancel()
	l.done.Wait()
}

// CommitsOf returns the first and the last commit that a pod has acknowledged so far, if there is any.
func (db *Database) CommitsOf(pod *v1.Pod) (first, last Commit, found bool) {
	db.load.mu.Lock()
	defer db.load.mu.Unlock()
	for _, commit := range db.load.commits {
		if commit.Pod != pod.UID {
			continue
		}
		if last = commit; !found {
			first, found = commit, true
		}
	}
	return first, last, found
}

// Commits returns the commits of all pods so far, in the order of their acknowledgement.
func (db *Database) Commits() []Commit { return db.load.Commits() }
