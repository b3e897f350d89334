//go:build integration

package compat

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// What the first fence test stored for the detach fence of a class without parameters.
const (
	storedKey    = "detach-155f9d8be39ed4ea5fc46b7158da1022"
	storedResult = `{"version":1,"outcome":%q,"reason":"as tested","class":"` + rig.Class + `","node":"node-2","time":"2026-01-01T00:00:00Z"}`
)

func untested(cfg *rig.Config) { cfg.Untested = true }

// storeResult waits until the release has the findings, which shows that the result is in its format.
func (c classFenced) storeResult(ctx context.Context, outcome string, findings ...string) {
	c.t.Helper()
	_, err := c.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).Create(ctx, &v1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "ha-sidecar-fence-proofs"}, Data: map[string]string{storedKey: fmt.Sprintf(storedResult, outcome)},
	}, metav1.CreateOptions{})
	c.must(err)
	_, err = c.AwaitStatus(ctx, "the result "+outcome, func(s status.Status) bool {
		return len(s.Pods) == 1 && slices.Equal(findings, slices.DeleteFunc(rig.Findings(s), func(f string) bool { return !strings.HasPrefix(f, "Fence") }))
	})
	c.must(err)
}

func TestPassOfAReleaseCountsAsProof(t *testing.T) {
	forEachFormat(t, firstWithClassFences, func(t *testing.T, last release) {
		ctx, c := startClassFenced(t, last, classfence.Detach, nil, untested)
		c.storeResult(ctx, "Passed")
		c.takeOver(ctx, rig.Current)
		c.must(c.Nodes[0].Partition(ctx))
		c.awaitMoved(ctx, fencedClaim, c.old)
		c.awaitOneWriter(ctx)
	})
}

func TestFailureOfAReleaseOutlastsAnEditOfItsClass(t *testing.T) {
	forEachFormat(t, firstWithClassFences, func(t *testing.T, last release) {
		ctx, c := startClassFenced(t, last, classfence.Detach, nil, untested)
		c.storeResult(ctx, "Failed", status.FenceTestFailed)
		c.takeOver(ctx, rig.Current)
		_, err := c.Client.StorageV1().StorageClasses().Patch(ctx, rig.Class, types.MergePatchType, []byte(`{"mountOptions":["noatime"]}`), metav1.PatchOptions{})
		c.must(err)
		c.must(c.Nodes[0].Partition(ctx))
		c.MustAwait(ctx, t, "the move is decided", func() bool { return c.isDeleted() || c.HasEvent(c.old.Name, "FailoverRefused", "Fence") })
		c.wantStays(ctx)
	})
}
