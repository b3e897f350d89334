package fencetest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/wait"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// recordName is the ConfigMap that exists from before a test's first object until after its last.
	recordName = "ha-sidecar-fence-test"
	// recordVersion 2 adds Closed and Stuck, which a cleanup of version 1 would ignore.
	recordVersion = 2
	recordKey     = "record"
	heartbeatKey  = "heartbeat"

	heartbeatInterval = 2 * time.Second
	// abandonedAfter is how long a record must stay unchanged before its objects are removed.
	abandonedAfter = 15 * time.Second
)

var errRunning = errors.New("another fence test is running; wait for its end")

// record is all that a later run needs to clean up.
type record struct {
	Version   int    `json:"version"`
	Namespace string `json:"namespace"`
	// Claim is a new name in each run.
	Claim string `json:"claim"`
	// The others are stored before the fence is set.
	Node       string               `json:"node,omitempty"`
	Volume     v1.UniqueVolumeName  `json:"volume,omitempty"`
	Attachment string               `json:"attachment,omitempty"`
	Network    *volume.NetworkFence `json:"network,omitempty"`
	// Closed is true if the admission policy of closeNode may exist.
	Closed bool `json:"closed,omitempty"`
	// Stuck is true if the writer was deleted by force, because its node did not unmount. BootID is the node's at that time.
	Stuck  bool   `json:"stuck,omitempty"`
	BootID string `json:"bootID,omitempty"`
}

func (r record) encode() string {
	value, _ := json.Marshal(r) // it has only strings and a number
	return string(value)
}

func (t *test) configMaps() coreclient.ConfigMapInterface {
	return t.client.CoreV1().ConfigMaps(t.installed.Namespace)
}

func (t *test) createRecord(ctx context.Context, namespace string) error {
	t.record = record{Version: recordVersion, Namespace: namespace, Claim: recordName + "-" + rand.String(8)}
	cm, err := t.configMaps().Create(ctx, &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: recordName}, Data: map[string]string{recordKey: t.record.encode()}}, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return errRunning
	} else if err != nil {
		return fmt.Errorf("creating ConfigMap %s: %w", recordName, err)
	}
	t.recordUID = cm.UID
	return nil
}

// patchRecord fails if another run has removed the record.
func (t *test) patchRecord(ctx context.Context, key, value string) error {
	patch, _ := json.Marshal(map[string]map[string]string{"metadata": {"uid": string(t.recordUID)}, "data": {key: value}}) // only strings
	if _, err := t.configMaps().Patch(ctx, recordName, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("writing ConfigMap %s: %w", recordName, err)
	}
	return nil
}

// startHeartbeat shows other runs that this one lives, also while it cleans up after an interrupt.
func (t *test) startHeartbeat(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var group wait.Group
	group.Start(func() {
		wait.Until(func() { _ = t.patchRecord(ctx, heartbeatKey, rand.String(8)) }, heartbeatInterval, ctx.Done()) // the next one retries
	})
	return func() { cancel(); group.Wait() }
}

// cleanUpEarlier removes what a run has left that was killed, or could not clean up.
func (t *test) cleanUpEarlier(ctx context.Context) error {
	cm, err := t.configMaps().Get(ctx, recordName, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return fmt.Errorf("reading ConfigMap %s: %w", recordName, err)
	}
	err = json.Unmarshal([]byte(cm.Data[recordKey]), &t.record)
	if err != nil || !slices.Contains([]int{1, recordVersion}, t.record.Version) || !strings.HasPrefix(t.record.Claim, recordName+"-") {
		return fmt.Errorf("ConfigMap %s/%s is no record of this version of fence test; run --cleanup with the version that made it", cm.Namespace, cm.Name)
	}

	t.Step("Found an earlier test; watching for %v whether it still runs", abandonedAfter)
	select {
	case <-time.After(abandonedAfter):
	case <-ctx.Done():
		return statuscmd.ErrInterrupted
	}

	// A test that still runs has written a heartbeat meanwhile, so this update conflicts. Otherwise it takes the record over.
	cm.Data[heartbeatKey] = rand.String(8)
	_, err = t.configMaps().Update(ctx, cm, metav1.UpdateOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case apierrors.IsConflict(err):
		return errRunning
	case err != nil:
		return fmt.Errorf("writing ConfigMap %s: %w", recordName, err)
	}

	t.recordUID = cm.UID
	stopHeartbeat := t.startHeartbeat(ctx)
	defer stopHeartbeat()
	return t.cleanUp(ctx)
}
