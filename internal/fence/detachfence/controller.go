package detachfence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	syncInterval = 30 * time.Second
	syncTimeout  = 10 * time.Second
	retryPause   = 250 * time.Millisecond
)

// Config configures a Fencer. The caller runs the informers.
type Config struct {
	// Client must refuse writes unless the process leads.
	Client    kubernetes.Interface
	Informers informers.SharedInformerFactory
	Namespace string
	// Covers selects the volumes that have this fence.
	Covers func(*v1.PersistentVolume) bool
	// MayBegin reports whether a fence may begin at all: a class declares this fence, and the mode is enforce.
	MayBegin func() bool
}

// Fencer fences a volume by deleting its VolumeAttachment, and keeps new volumes off the fenced nodes. It implements
// hacontroller.PinningFencer. An attachment is pinned while it has Finalizer.
type Fencer struct {
	cfg         Config
	attachments storageclient.VolumeAttachmentInterface
	cached      storagelisters.VolumeAttachmentLister
	nodes       corelisters.NodeLister
	volumes     corelisters.PersistentVolumeLister
	classes     storagelisters.StorageClassLister
	synced      []cache.DoneChecker
	// probeKey is a key of the ConfigMap that names no attachment, with which the Fencer tests the admission policy. It is
	// new with each process, so that an API server with a stale ConfigMap fails the test.
	probeKey string
	trigger  chan struct{}
	// closing makes the fences of one node and driver share one run of closeNode.
	closing singleflight.Group
	// lastBoots has the boot ID of each Node that was deleted lately, by its name.
	lastBoots *utilcache.Expiring

	mu sync.Mutex
	// changed is closed and replaced when a pinned attachment changes.
	changed chan struct{}
	// stored is the ConfigMap's data, and nil before it is read.
	stored map[string]string
	// failure is why the admission policy is not in force, or nil.
	failure error
}

// New returns a Fencer. It requests the informers that it needs from cfg.Informers.
func New(cfg Config) (*Fencer, error) {
	core := cfg.Informers.Core().V1()
	storage := cfg.Informers.Storage().V1()

	f := &Fencer{
		cfg:         cfg,
		attachments: cfg.Client.StorageV1().VolumeAttachments(),
		cached:      storage.VolumeAttachments().Lister(),
		nodes:       core.Nodes().Lister(),
		volumes:     core.PersistentVolumes().Lister(),
		classes:     storage.StorageClasses().Lister(),
		probeKey:    fmt.Sprint(probePrefix, time.Now().Unix()),
		trigger:     make(chan struct{}, 1),
		changed:     make(chan struct{}),
		lastBoots:   utilcache.NewExpiring(),
	}

	f.synced = []cache.DoneChecker{
		storage.VolumeAttachments().Informer().HasSyncedChecker(),
		core.Nodes().Informer().HasSyncedChecker(),
		core.PersistentVolumes().Informer().HasSyncedChecker(),
	}

	_, attachmentsErr := storage.VolumeAttachments().Informer().AddEventHandler(kube.OnChange(f.onAttachment))
	_, nodesErr := core.Nodes().Informer().AddEventHandler(kube.OnChange(f.onNode))
	_, classesErr := storage.StorageClasses().Informer().AddEventHandler(kube.OnChange(func(_, _ *storagev1.StorageClass) { f.requestSync() }))
	_, bootsErr := core.Nodes().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{DeleteFunc: f.noteLastBoot})
	if err := errors.Join(attachmentsErr, nodesErr, classesErr, bootsErr); err != nil {
		return nil, fmt.Errorf("adding event handlers: %w", err)
	}

	return f, nil
}

func (f *Fencer) onAttachment(before, after *storagev1.VolumeAttachment) {
	if !isPinned(cmp.Or(before, after)) && !isPinned(cmp.Or(after, before)) {
		return
	}

	f.requestSync()

	f.mu.Lock()
	defer f.mu.Unlock()
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *Fencer) nextChange() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

func (f *Fencer) onNode(before, after *v1.Node) {
	if before == nil || after == nil || hold.RecordChanged(before, after, volume.ClusterName) {
		f.requestSync()
	}
}

func (f *Fencer) requestSync() {
	runner.Signal(f.trigger)
}

// Run keeps the ConfigMap up to date, and checks the policy, until ctx ends.
func (f *Fencer) Run(ctx context.Context) error {
	// With a cache that is still empty, the volume of a deleted Node would seem to be gone, and its entry would end.
	if !cache.WaitFor(ctx, "", f.synced...) {
		return nil
	}

	failures := 0
	for ctx.Err() == nil {
		pause := syncInterval
		err := f.sync(ctx)
		if err == nil {
			failures = 0
		} else {
			failures++
			pause = backoff.Exponential(retryPause, syncInterval, failures)
			klog.FromContext(ctx).V(2).Info("Fenced volumes are not kept off their nodes yet", "reason", err.Error())
		}

		// The first failures after a write are expected, and would only make status flicker.
		if err == nil || failures > expectedFailures {
			f.mu.Lock()
			f.failure = err
			f.mu.Unlock()
		}

		select {
		case <-f.trigger:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}

	return nil
}

func (f *Fencer) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()

	if err := errors.Join(f.store(ctx), f.unpinAbandoned(ctx)); err != nil {
		return err
	}

	return f.checkPolicy(ctx)
}

// pinned returns the attachments that have Finalizer, by name.
func (f *Fencer) pinned() []*storagev1.VolumeAttachment {
	all, _ := f.cached.List(labels.Everything()) // listers do not fail
	all = slices.DeleteFunc(all, func(va *storagev1.VolumeAttachment) bool { return !isPinned(va) })
	slices.SortFunc(all, func(a, b *storagev1.VolumeAttachment) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// unpinAbandoned removes Finalizer from the attachments whose fence record a user has removed. No move is left that
// would do so, and the attachment could never go away.
func (f *Fencer) unpinAbandoned(ctx context.Context) (err error) {
	stored, _ := f.state()
	for _, va := range f.pinned() {
		if _, wasRecorded := stored[va.Name]; wasRecorded && !volume.Fenced(va) {
			err = errors.Join(err, f.Unpin(ctx, va))
		}
	}
	return err
}

func (f *Fencer) state() (stored map[string]string, failure error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stored, f.failure
}

// derive returns the data that the ConfigMap needs by the caches: the probe key, an entry for each pinned attachment,
// and one for each fenced volume in a hold.
func (f *Fencer) derive() map[string]string {
	data := map[string]string{}
	if f.cfg.MayBegin() {
		data[f.probeKey] = ""
	}

	for _, va := range f.pinned() {
		record, recorded, _ := volume.FenceRecordOf(va) // an unreadable one only lacks the boot ID
		e := entry{PV: ptr.Deref(va.Spec.Source.PersistentVolumeName, ""), Node: va.Spec.NodeName, Driver: va.Spec.Attacher, BootID: record.BootID}
		if node, err := f.nodes.Get(e.Node); err == nil {
			e.NodeUID = node.UID
		} else {
			e.BootID = cmp.Or(e.BootID, f.lastBootOf(e.Node))
		}
		if recorded {
			data[va.Name] = e.encode()
		}
	}

	nodes, _ := f.nodes.List(labels.Everything())
	for _, node := range nodes {
		h := hold.Of(node, volume.ClusterName)
		for _, held := range h.Fenced() {
			if pv, err := f.volumes.Get(held.PV); err == nil && f.cfg.Covers(pv) {
				source := kube.CSISource(pv)
				e := entry{PV: pv.Name, Node: node.Name, Driver: source.Driver, NodeUID: node.UID, BootID: h.Record.BootID}
				data[attachmentName(source, node.Name)] = e.encode()
			}
		}
	}

	return data
}

// store writes the derived entries, and those stored earlier that have not ended.
func (f *Fencer) store(ctx context.Context) error {
	data := f.derive()
	if stored, _ := f.state(); stored != nil && len(stored)+len(data) == 0 {
		// The ConfigMap is known to be empty and stays so, which needs no request.
		return nil
	}

	cm, err := f.configMap().Read(ctx)
	if err != nil {
		return err
	}

	// An entry that can no longer be derived may be all that is left of a fence, as when the Node was deleted with its hold.
	for name, value := range cm.Data {
		if _, derived := data[name]; !derived && f.lasts(ctx, name, value, len(cm.Data) > manyEntries) {
			data[name] = f.withBoot(f.withDriver(value))
		}
	}

	if !maps.Equal(cm.Data, data) {
		if err := f.update(ctx, cm, data); err != nil {
			return err
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.stored = data
	return nil
}

func (f *Fencer) configMap() kube.ConfigMap {
	return kube.ConfigMap{Client: f.cfg.Client.CoreV1().ConfigMaps(f.cfg.Namespace), Name: ConfigMap}
}

// update replaces the data of the ConfigMap. In observe mode the admission policy admits only removals. After a denial,
// the entries that have ended are therefore removed on their own, so that they do not keep volumes off a node that has no
// old mounts.
func (f *Fencer) update(ctx context.Context, cm *v1.ConfigMap, data map[string]string) error {
	write := func(entries map[string]string) error {
		changed := cm.DeepCopy()
		changed.Data = entries
		return f.configMap().Write(ctx, changed)
	}

	err := write(data)

	remaining := maps.Clone(cm.Data)
	maps.DeleteFunc(remaining, func(name, _ string) bool {
		_, lasts := data[name]
		return !lasts
	})
	if apierrors.IsForbidden(err) && len(remaining) < len(cm.Data) {
		return errors.Join(err, write(remaining))
	}

	return err
}

// withDriver completes an entry of an earlier version, which keeps only its own volume off the node.
func (f *Fencer) withDriver(value string) string {
	e, ok := parseEntry(value)
	pv, _ := f.volumes.Get(e.PV) // nil if it is missing
	if source := kube.CSISource(pv); ok && e.Driver == "" && source != nil {
		e.Driver = source.Driver
		return e.encode()
	}
	return value
}

// lasts reports whether a key of the ConfigMap must stay. isCrowded is true if the ConfigMap has many.
func (f *Fencer) lasts(ctx context.Context, name, value string, isCrowded bool) bool {
	e, ok := parseEntry(value)

	// A value that cannot be read may protect a node, and stays. Only the probe keys of earlier processes go.
	if !ok {
		return !strings.HasPrefix(name, probePrefix)
	}

	if va, err := f.cached.Get(name); err == nil && isPinned(va) {
		return true
	}

	pv, _ := f.volumes.Get(e.PV) // both are nil if they are missing
	node, _ := f.nodes.Get(e.Node)
	expendable := isCrowded && pv == nil
	if !e.mayGo(node, expendable) {
		return true
	}

	// The cache may not show a new hold yet. If the entry went then, a volume could reach a node with a fenced mount.
	node, err := f.cfg.Client.CoreV1().Nodes().Get(ctx, e.Node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		node = nil
		err = nil
	}
	return err != nil || !e.mayGo(node, expendable)
}
