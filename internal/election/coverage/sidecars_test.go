package coverage

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const driver = "Block.example.com"

func TestEveryDriverHasASidecarUntilTheLeasesAreKnown(t *testing.T) {
	if l, err := NewLeases(fakeapi.New()); err != nil || !l.HasSidecar(driver) {
		t.Errorf("the driver is taken over: %v", err)
	}
}

func TestSidecarGetsOnlyWhatItCanUse(t *testing.T) {
	type stated = []Statement
	for name, c := range map[string]struct {
		sidecars stated
		keeps    bool
		patience time.Duration
	}{
		"no sidecar":        {nil, false, 0},
		"states nothing":    {stated{{}}, true, 30 * time.Second},
		"off":               {stated{{Mode: "off", Fence: "unpublish"}}, false, 0},
		"observes":          {stated{{Mode: "observe", Fence: "unpublish"}}, true, 30 * time.Second},
		"no fence":          {stated{{Mode: "enforce", Fence: "none"}}, true, 0},
		"one of two is off": {stated{{Mode: "off"}, {Mode: "enforce", Fence: "network"}}, true, 30 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			api := fakeapi.New()
			for i, s := range c.sidecars {
				lease := &coordinationv1.Lease{Spec: coordinationv1.LeaseSpec{RenewTime: new(metav1.NowMicro())}}
				lease.Namespace, lease.Name = fmt.Sprint("vendor-", i), "ha-sidecar-block-example-com"
				if s.Mode != "" {
					s.Write(lease)
				}
				api.Add(lease)
			}
			l, err := NewLeases(api)
			if err != nil {
				t.Fatal(err)
			}
			go l.Informer().RunWithContext(t.Context())
			cache.WaitForCacheSync(t.Context().Done(), l.Informer().HasSynced)
			if offer, _ := l.Offer(driver); l.HasSidecar(driver) != c.keeps || offer.Patience != c.patience {
				t.Errorf("%s: has a sidecar: %t, with the offer %+v", name, l.HasSidecar(driver), offer)
			}
		})
	}
}
