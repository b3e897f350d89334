package provision

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/journal"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// checkLeaks checks that the tests left nothing behind.
func (w *world) checkLeaks() error {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	var problem error
	err := w.Await(ctx, "nothing is left over", func() bool {
		for _, check := range []func(context.Context) error{w.checkVolumes, w.checkJournal, w.checkSnapshots} {
			if problem = check(ctx); problem != nil {
				return false
			}
		}
		return true
	})
	return errors.Join(err, problem, w.checkSecrets(), w.checkReplicas())
}

// checkVolumes fails for a volume without a PersistentVolume, a PersistentVolume without a volume, or a
// PersistentVolume that should have been deleted.
func (w *world) checkVolumes(ctx context.Context) error {
	list, err := w.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	accounted := map[string]bool{}
	for i := range list.Items {
		pv := &list.Items[i]
		if pv.Status.Phase == v1.VolumeReleased || pv.DeletionTimestamp != nil {
			return fmt.Errorf("PersistentVolume %s is left over", pv.Name)
		}
		if src := pv.Spec.CSI; src != nil && src.Driver == rig.Driver {
			accounted[src.VolumeHandle] = true
		}
	}
	volumes, err := w.Driver.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		if !accounted[v.ID] {
			return fmt.Errorf("volume %s (%s) is at the driver and no PersistentVolume has it", v.ID, v.Name)
		}
		delete(accounted, v.ID)
	}
	if len(accounted) > 0 {
		return fmt.Errorf("PersistentVolumes without a volume: %v", slices.Sorted(maps.Keys(accounted)))
	}
	return nil
}

// checkJournal fails unless the journal is empty.
func (w *world) checkJournal(ctx context.Context) error {
	pages, err := w.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).List(ctx, metav1.ListOptions{LabelSelector: journal.LabelJournal})
	if err != nil {
		return err
	}
	if len(pages.Items) == 0 {
		return errors.New("there is no page of the journal")
	}
	for i := range pages.Items {
		if n := len(pages.Items[i].Data); n > 0 {
			return fmt.Errorf("ConfigMap %s, a page of the journal, has %d records at rest", pages.Items[i].Name, n)
		}
	}
	return nil
}

// checkSnapshots fails if a snapshot is still protected.
func (w *world) checkSnapshots(ctx context.Context) error {
	list, err := w.Dynamic.Resource(rig.VolumeSnapshots).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		if slices.Contains(list.Items[i].GetFinalizers(), source.SnapshotFinalizer) {
			return fmt.Errorf("VolumeSnapshot %s is still protected", list.Items[i].GetName())
		}
	}
	return nil
}

// canary is the value of every secret in these tests.
const canary = "canary-7d1f0c5e-never-to-be-seen"

// checkSecrets fails if the canary appears in a log of ha-sidecar or in an event.
func (w *world) checkSecrets() error {
	logs, err := filepath.Glob(filepath.Join(w.dir, "logs", "ha-sidecar-*.log"))
	if err != nil || len(logs) == 0 {
		return fmt.Errorf("looking for logs: %v, %w", logs, err)
	}
	for _, log := range logs {
		content, err := os.ReadFile(log)
		if err != nil {
			return err
		}
		if strings.Contains(string(content), canary) {
			return fmt.Errorf("the value of a secret is in %s", log)
		}
	}
	for _, c := range w.Observer.Changes() {
		if e, ok := c.New.(*v1.Event); ok && strings.Contains(e.Message, canary) {
			return fmt.Errorf("the value of a secret is in an event: %s", e.Message)
		}
	}
	return nil
}

// checkReplicas fails if a replica recovered from a panic or exited unexpectedly.
func (w *world) checkReplicas() error {
	for _, s := range w.running() {
		metrics, err := s.Body("/metrics")
		if err != nil {
			return err
		}
		if !strings.Contains(metrics, "ha_sidecar_provisioner_panics_total 0") {
			return fmt.Errorf("%s has caught a panic, or does not count them", s.Endpoint)
		}
	}
	for _, s := range w.Sidecars {
		if s.Exited() && !w.ended[s] && s.Err() != nil {
			return s.Err()
		}
	}
	return nil
}

func (w *world) running() (running []*rig.Sidecar) {
	for _, s := range w.Sidecars {
		if !s.Exited() {
			running = append(running, s)
		}
	}
	return running
}
