//go:build integration && real

package real

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The power fence relies on this after a blackout.
func TestPodsShowThatTheirNodeHasBooted(t *testing.T) {
	c := startTwinCluster(t, timeout)
	w := c.startEphemeral(optedOut)
	w.awaitWrite()

	since := time.Now()
	hasBooted := func() bool {
		pods, err := c.Client.CoreV1().Pods("").List(c.ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + w.pod.Spec.NodeName})
		rig.Must(t, err)
		return !nodestate.BootSince(pods.Items, since).IsZero()
	}
	if hasBooted() {
		t.Fatal("the pods show a boot that has not happened")
	}

	c.onEachMachine(func(m *rig.Machine) error { return m.PowerOff(c.ctx) })
	c.onEachMachine(func(m *rig.Machine) error { return m.Boot(c.ctx) })
	c.MustAwait(c.ctx, t, "the pods show the boot", hasBooted)
}
