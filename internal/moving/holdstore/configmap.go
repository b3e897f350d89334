package holdstore

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	formatVersion = 1
	// Above manyHolds, those are not stored whose fenced volumes have all been deleted.
	manyHolds = 100

	// provenFor is how long a write shows that the next one will be allowed too.
	provenFor = 10 * time.Second

	requestTimeout = 5 * time.Second
	retryMin       = time.Second
	retryMax       = time.Minute
)

// ConfigMapName names the ConfigMap of a driver's holds. It has an entry as JSON for each node, by the node's name.
func ConfigMapName(driver string) string { return "ha-sidecar-holds-" + strings.ToLower(driver) }

// entry is a Node, reduced to its hold.
type entry struct {
	Version     int               `json:"version"`
	NodeUID     types.UID         `json:"nodeUID"`
	Annotations map[string]string `json:"annotations"`
}

func encode(node *v1.Node, driver string) string {
	value, _ := json.Marshal(entry{formatVersion, node.UID, hold.Annotations(node, driver)}) // it has only strings and a number
	return string(value)
}

// decode returns nil for a value that cannot be read.
func decode(name, value string) *v1.Node {
	var e entry
	if json.Unmarshal([]byte(value), &e) != nil || e.Version != formatVersion {
		return nil
	}
	return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: e.NodeUID, Annotations: e.Annotations}}
}

// Load reads the holds that earlier leaders have stored, unless it has done so before.
func (s *Store) Load(ctx context.Context) error {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	if s.cfg.ConfigMaps == nil || s.stored != nil {
		return nil
	}

	cm, err := s.configMap().Read(ctx)
	if err != nil {
		return err
	}
	s.stored = cm.Data

	s.mu.Lock()
	defer s.mu.Unlock()
	for name, value := range s.stored {
		if node := decode(name, value); node != nil && s.held[name] == nil {
			s.held[name] = node
		}

		// Observe may have seen this Node already, and the hold may have ended since it was stored.
		if current, err := s.cfg.Nodes.Get(name); err == nil {
			s.observe(current)
		}
	}
	return nil
}

// AwaitLoad calls Load until it succeeds, or ctx ends. The attacher waits for it: until then, a Node that has registered
// again seems to have no hold, and a volume could be published under its old mount. Without the right to read the holds,
// AwaitLoad does not wait.
func (s *Store) AwaitLoad(ctx context.Context) {
	retry(ctx, func(ctx context.Context) error {
		if err := s.Load(ctx); !apierrors.IsForbidden(err) {
			return err
		}
		return nil
	})
}

// Run keeps the ConfigMap up to date until ctx ends. The caches must have synced. It calls loaded once Load has succeeded.
func (s *Store) Run(ctx context.Context, loaded func()) {
	if s.cfg.ConfigMaps == nil || !retry(ctx, s.Load) {
		return
	}
	loaded()

	for retry(ctx, s.save) {
		select {
		case <-s.changed:
		case <-ctx.Done():
			return
		}
	}
}

// retry calls step until it succeeds. It returns false if ctx ends first.
func retry(ctx context.Context, step func(context.Context) error) bool {
	for failures := 1; ; failures++ {
		err := step(ctx)
		if err == nil {
			return true
		}

		klog.FromContext(ctx).Error(err, "Failed to read or store the holds of deleted Nodes, will retry")
		select {
		case <-time.After(backoff.Exponential(retryMin, retryMax, failures)):
		case <-ctx.Done():
			return false
		}
	}
}

// save writes the ConfigMap if its data has to change.
func (s *Store) save(ctx context.Context) error {
	s.syncing.Lock()
	defer s.syncing.Unlock()

	data := s.wantedData()
	if maps.Equal(data, s.stored) {
		return nil
	}
	return s.write(ctx, data)
}

// ProveWritable returns nil if the holds can be stored. It writes the ConfigMap, unless that has just succeeded.
func (s *Store) ProveWritable(ctx context.Context) error {
	if err := s.Load(ctx); err != nil || s.cfg.ConfigMaps == nil {
		return err
	}

	s.syncing.Lock()
	defer s.syncing.Unlock()
	if time.Since(s.writtenAt) < provenFor {
		return nil
	}
	return s.write(ctx, s.wantedData())
}

func (s *Store) write(ctx context.Context, data map[string]string) error {
	cm, err := s.configMap().Read(ctx)
	if err != nil {
		return err
	}

	cm.Data = data
	if err := s.configMap().Write(ctx, cm); err != nil {
		return err
	}

	s.stored = data
	s.writtenAt = time.Now()
	return nil
}

// wantedData returns an entry for each node that may have a fenced mount.
func (s *Store) wantedData() map[string]string {
	// A value that cannot be read may be that of a later version, and stays.
	data := maps.Clone(s.stored)
	maps.DeleteFunc(data, func(name, value string) bool { return decode(name, value) != nil })

	s.mu.Lock()
	defer s.mu.Unlock()
	for name, node := range s.held {
		h := hold.Of(node, s.cfg.Driver)
		if h.Err == nil && len(h.Fenced()) == 0 {
			continue
		}

		// The mount of a fenced volume outlives its PersistentVolume, and another volume could get its LUN. So a hold is
		// stored even if its volumes are deleted. But most deleted Nodes never return, so above manyHolds such holds are
		// left out, or the ConfigMap would only grow.
		if len(s.held) <= manyHolds || h.Err != nil || slices.ContainsFunc(h.Fenced(), s.exists) {
			data[name] = encode(node, s.cfg.Driver)
		}
	}
	return data
}

func (s *Store) exists(held volume.HeldVolume) bool {
	_, err := s.cfg.Volumes.Get(held.PV)
	return err == nil
}

func (s *Store) configMap() kube.ConfigMap {
	return kube.ConfigMap{Client: s.cfg.ConfigMaps, Name: ConfigMapName(s.cfg.Driver), Timeout: requestTimeout}
}
