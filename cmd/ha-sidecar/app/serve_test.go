package app

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
)

// slowInformer is slow to stop.
type slowInformer struct {
	cache.SharedIndexInformer
	end chan struct{}
}

func (l slowInformer) RunWithContext(ctx context.Context) { <-ctx.Done(); <-l.end }

func (slowInformer) HasSynced() bool { return true }

// With a missing permission, /readyz names the kind that cannot be listed.
func TestReadinessNamesUnsyncedKinds(t *testing.T) {
	client := fake.NewClientset()
	for _, verb := range []string{"list", "watch"} {
		client.PrependReactor(verb, "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewForbidden(v1.Resource("pods"), "", errors.New("no"))
		})
	}
	shared := informers.NewSharedInformerFactory(client, 0)
	nodes := shared.Core().V1().Nodes().Informer()
	shared.Core().V1().Pods().Informer()
	ctx, stop := context.WithCancel(t.Context())
	c := &caches{}
	done := make(chan error, 1)
	go func() { done <- c.run(ctx, shared, nil) }()
	<-nodes.HasSyncedChecker().Done()
	if err := c.ready(); err == nil || !strings.HasSuffix(err.Error(), "refuses a list (see the log): Pod") {
		t.Errorf("ready() = %v, want it to name Pod alone", err)
	}
	stop()
	if err := <-done; err != nil {
		t.Errorf("run() = %v", err)
	}
}

func TestCachesWaitForTheirInformers(t *testing.T) {
	shared := informers.NewSharedInformerFactory(fake.NewClientset(), 0)
	shared.Core().V1().Nodes().Informer()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	leases := slowInformer{end: make(chan struct{})}
	c := &caches{}
	done := make(chan error, 1)
	go func() { done <- c.run(ctx, shared, map[string]cache.SharedIndexInformer{"Lease": leases}) }()
	for c.ready() != nil {
		select {
		case err := <-done:
			t.Fatalf("run() = %v before the end", err)
		case <-time.After(time.Millisecond):
		}
	}
	stop()
	for c.ready() == nil {
		<-time.After(time.Millisecond)
	}
	select {
	case <-done:
		t.Error("run() returned although an informer still runs")
	case <-time.After(50 * time.Millisecond):
	}
	close(leases.end)
	if err := <-done; err != nil {
		t.Errorf("run() = %v", err)
	}
}

func TestCachesAreNotReadyAtFirst(t *testing.T) {
	if err := new(caches).ready(); err == nil || !strings.Contains(err.Error(), "caches are not synced") {
		t.Errorf("ready() = %v", err)
	}
}
