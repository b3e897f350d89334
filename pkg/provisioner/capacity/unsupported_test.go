package capacity

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/record"
)

// The event is on the CSIDriver, and only while storageCapacity is true.
func TestUnsupportedCapacityIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = "csi.example.com"
		client, recorder := fake.NewClientset(), record.NewFakeRecorder(100)
		c, err := NewUnsupported(Config{DriverName: name, Client: client}, recorder)
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- c.Run(ctx) }()
		events := func(after time.Duration) int {
			time.Sleep(after)
			synctest.Wait()
			n := len(recorder.Events)
			for range n {
				if e := <-recorder.Events; !strings.Contains(e, ReasonUnsupported) || !strings.Contains(e, `kubectl patch csidriver `+name) {
					t.Errorf("event %q", e)
				}
			}
			return n
		}
		if n := events(time.Hour); n != 0 {
			t.Errorf("%d events without a CSIDriver", n)
		}
		delays, driver := true, &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "uid"}}
		driver.Spec.StorageCapacity = &delays
		if _, err := client.StorageV1().CSIDrivers().Create(ctx, driver, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		if n := events(10 * time.Minute); n != 1 {
			t.Errorf("%d events while the scheduler waits, want 1", n)
		}
		delays = false
		if _, err := client.StorageV1().CSIDrivers().Update(ctx, driver, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		if n := events(2 * time.Hour); n != 0 {
			t.Errorf("%d events after the correction", n)
		}
		c.Refresh("class", nil)
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
