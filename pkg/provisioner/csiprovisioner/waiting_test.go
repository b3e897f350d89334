package csiprovisioner

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-logr/logr/funcr"
	"google.golang.org/grpc/codes"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/klog/v2"
)

// Each case delays the claim and is reported in an event. Only a failure is logged as an error.
func TestWaitsAreNotLoggedAsErrors(t *testing.T) {
	all := Capabilities{CreateDelete: true}
	failing := func(c *cluster, code codes.Code) *cluster {
		c.driver.failWith(answered(code))
		return c
	}
	for name, x := range map[string]struct {
		start   func(*testing.T) *cluster
		failure bool
	}{
		"a snapshot is not ready": {start: func(t *testing.T) *cluster {
			return newCluster(t, all, snapshotOf(testDriver, map[string]any{"readyToUse": false}, nil), class(nil), claim(from("snapshot.storage.k8s.io", "VolumeSnapshot", "snap")))
		}},
		"a source claim is not bound": {start: func(t *testing.T) *cluster {
			return newCluster(t, all, []runtime.Object{claimToClone("Pending", "1Gi")}, class(nil), claim(from("", "PersistentVolumeClaim", "src")))
		}},
		"no node has the driver": {start: func(t *testing.T) *cluster {
			return newCluster(t, Capabilities{CreateDelete: true, Topology: true}, nil, class(nil), claim())
		}},
		"the node is full":   {start: func(t *testing.T) *cluster { return failing(onTwoNodes(t), codes.ResourceExhausted) }},
		"the driver is busy": {start: func(t *testing.T) *cluster { return failing(onTwoNodes(t), codes.Aborted) }},
		"the driver fails":   {start: func(t *testing.T) *cluster { return failing(onTwoNodes(t), codes.Internal) }, failure: true},
	} {
		var errorsLogged atomic.Int32
		restore := klog.CaptureState().Restore
		klog.SetLoggerWithOptions(funcr.New(func(_, line string) {
			if strings.Contains(line, `"error"=`) {
				errorsLogged.Add(1)
			}
		}, funcr.Options{}), klog.ContextualLogger(true))
		runInBubble(t, name, func(t *testing.T) {
			wantEvent(t, x.start(t).advance(5*time.Second), "ProvisioningFailed")
			if n := errorsLogged.Load(); (n > 0) != x.failure {
				t.Errorf("%d errors were logged", n)
			}
		})
		restore()
	}
}
