package provisionmodel

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr/funcr"
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/csiprovisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/journal"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// replica is a process with a provisioner.
type replica struct {
	*world
	// first is the number of API changes before it started.
	first int
	// lifetime counts down the writes and calls until it dies. If it starts at 0, the process survives.
	lifetime atomic.Int64
	dead     atomic.Bool
	stop     context.CancelFunc
}

// fate decides the fate of a request or call, and may kill the replica.
func (r *replica) fate(what string) fate {
	list, read := strings.HasPrefix(what, "LIST") || strings.HasPrefix(what, "WATCH"), strings.HasPrefix(what, "GET")
	chance := r.draw(what, 50)
	switch {
	case r.dead.Load():
		return requestLost
	case list || r.healthy.Load():
		return answered
	case !read && r.lifetime.Add(-1) == 0:
		r.dead.Store(true)
		r.logf("the process dies by %s", what)
		return []fate{requestLost, responseLost}[chance%2]
	case chance < 2:
		return requestLost
	case chance < 4:
		return responseLost
	}
	return answered
}

func (w *world) start() {
	r := &replica{world: w, first: len(w.api.Changes())}
	lag := map[string]time.Duration{}
	for _, resource := range []string{volumes, claims, classes} {
		// A small lag keeps events in a fixed order.
		lag[resource] = w.within("lag", time.Millisecond)
		if w.lags && !w.healthy.Load() && w.draw("lag", 2) == 0 {
			lag[resource] = w.within("lag", 8*time.Second)
		}
	}
	if !w.healthy.Load() && w.draw("life", 3) > 0 {
		r.lifetime.Store(int64(1 + w.draw("life", 12)))
	}
	w.logf("a process starts, to die by write or call %d, lag %v", r.lifetime.Load(), lag)
	log := funcr.New(func(_, args string) {
		if !r.dead.Load() {
			w.logf("    %s", args)
		}
	}, funcr.Options{})
	ctx, stop := context.WithCancel(klog.NewContext(w.ctx, log))
	r.stop = stop
	r.run(ctx, w.connect(lag, r.fate))
	w.replica = r
}

// kill kills the process. Its goroutines may linger, but their requests are no longer sent.
func (w *world) kill() {
	w.logf("the process is gone")
	w.replica.dead.Store(true)
	w.replica.stop()
	w.replica = nil
}

// run starts the parts of the process as cmd/ha-sidecar/app does.
func (r *replica) run(ctx context.Context, conn *rest.Config) {
	client, untyped := kubernetes.NewForConfigOrDie(conn), dynamic.NewForConfigOrDie(conn)
	shared := kubecache.NewInformers(client)
	core, storage := shared.Core().V1(), shared.Storage().V1()
	var p *csiprovisioner.Provisioner
	yes := func() bool { return true }
	records := must(journal.New(journal.Config{Client: client, Namespace: namespace, Name: "journal", Found: func(ctx context.Context, r map[string]string) { p.Found(ctx, r) }}))
	protection := must(source.NewProtection(source.ProtectionConfig{
		DriverName: driverName, Dynamic: untyped, Recorder: r.events, RetryIntervalMax: retryMax,
		Claims: core.PersistentVolumeClaims(), Volumes: core.PersistentVolumes(), InUse: func(ref source.Ref) bool { return p.Needs(ref) },
	}))
	p = must(csiprovisioner.New(csiprovisioner.Config{
		DriverName: driverName, Driver: caller{r.driver, r}, Client: client, Recorder: r.events, Identity: "me", HoldOff: longestCall, GiveUpAfter: giveUpAfter,
		ExtraCreateMetadata: r.subDirs,
		Capabilities: func() csiprovisioner.Capabilities {
			return csiprovisioner.Capabilities{CreateDelete: true, Topology: r.nodes}
		},
		Classes: storage.StorageClasses().Lister(),
		Journal: records, Protection: protection,
		Topology: must(topology.New(topology.Config{DriverName: driverName, Strict: true, Nodes: core.Nodes().Lister(), CSINodes: storage.CSINodes().Lister()})),
		Sources:  must(source.New(source.Config{Dynamic: untyped, CanSnapshot: yes, CanClone: yes})),
	}))
	controller := provisioner.NewProvisionController(client, 0, driverName, p, "", true, 0,
		provisioner.WithInformerFactory(shared), provisioner.WithEventRecorder(r.events), provisioner.WithoutRetryLimit(),
		provisioner.WithRetryInterval(time.Second, retryMax), provisioner.WithTranslation(p.CSIVolume),
		provisioner.WithSynced(core.Nodes().Informer().HasSynced, storage.CSINodes().Informer().HasSynced))
	shared.StartWithContext(ctx)
	for _, run := range []func(context.Context) error{controller.RunContext, records.Run, protection.Run} {
		go func() { _ = run(ctx) }()
	}
}

// fate is what happens to an API request or a driver call.
type fate int

const (
	answered fate = iota
	requestLost
	responseLost
)

var errCut = errors.New("the connection is cut")

// connect returns a connection to the API server that lags, and loses the requests and responses that decide picks.
func (w *world) connect(lag map[string]time.Duration, decide func(what string) fate) *rest.Config {
	conn := &fakeapi.Connection{Server: w.api, Lag: lag}
	conn.Intercept = func(r fakeapi.Request, serve func() error) error {
		what := r.Method + " " + r.Resource + " " + r.Name
		// Short, so that little happens between a live read and the action that depends on it.
		time.Sleep(w.within("latency of "+what, 100*time.Nanosecond))
		outcome := decide(what)
		if outcome == requestLost {
			return errCut
		}
		err := serve()
		if r.Method != "GET" && r.Method != "LIST" && r.Method != "WATCH" {
			w.logf("    %s: %v%s%s", what, err, map[fate]string{responseLost: ", response lost"}[outcome], w.records(r.Name))
		}
		if outcome == responseLost {
			return errCut
		}
		return err
	}
	return conn.Config()
}

// records lists the keys on a page of the journal, for the trace.
func (w *world) records(name string) string {
	page := fakeapi.Get[v1.ConfigMap](w.api, namespace, name)
	if page == nil {
		return ""
	}
	return fmt.Sprintf(", records %v", slices.Sorted(maps.Keys(page.Data)))
}
