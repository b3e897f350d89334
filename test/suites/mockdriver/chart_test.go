//go:build integration

package mockdriver

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestChartRunsTheMockDriver(t *testing.T) {
	ctx := rig.Context(t, testTimeout)
	f := start(ctx, t)
	f.helm(ctx, "install", "mock", ourChart, "--create-namespace", "--wait", "--values="+testdata+"values.yaml", "--set=sidecar.httpPort="+freePort(t))

	pv := f.provisionAndAttach(ctx, "data")

	const size = 2 << 30
	rig.Must(t, f.RequestSize(ctx, "data", size))
	f.MustAwait(ctx, t, "the claim has grown", func() bool {
		return f.Claim(rig.Namespace, "data").Status.Capacity.Storage().Value() == size
	})
	if got := f.atDriver(ctx, pv).GetCapacityBytes(); got != size {
		t.Errorf("the volume has %d bytes at the driver, want %d", got, size)
	}

	f.detachAndDelete(ctx, pv)
}
