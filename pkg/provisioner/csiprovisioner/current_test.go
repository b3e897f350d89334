package csiprovisioner

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestReadsOfAClassAreShared: a read of the class serves all claims that were queued
// before it began, and none that came later or whose class is another.
func TestReadsOfAClassAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := class(nil, func(c *storagev1.StorageClass) { c.UID = "old" })
		w := newWorld(t, nil, old)
		classes, reads := w.client.StorageV1().StorageClasses(), 0
		check := func(what string, c *storagev1.StorageClass, since time.Time, wantRead bool, refusal string) {
			t.Helper()
			err := w.p.checkClassIsCurrent(t.Context(), c, since)
			if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
				t.Errorf("%s: %v, want %q", what, err, refusal)
			}
			before := reads
			reads = 0
			for _, a := range w.client.Actions() {
				if a.Matches("get", "storageclasses") {
					reads++
				}
			}
			if got := reads > before; got != wantRead {
				t.Errorf("%s: read is %v, want %v", what, got, wantRead)
			}
		}
		start := time.Now()
		time.Sleep(time.Second)
		check("the first", old, start, true, "")
		check("another of the burst", old, start.Add(time.Second/2), false, "")
		time.Sleep(time.Second)
		check("one that came later", old, time.Now(), true, "")
		check("one that does not say when it came", old, time.Time{}, true, "")

		if err := classes.Delete(t.Context(), old.Name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		anew := class(nil, func(c *storagev1.StorageClass) { c.UID = "new" })
		if _, err := classes.Create(t.Context(), anew, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		check("one whose class is newer than the read", anew, start, true, "")
		check("one whose class is older than the read", old, start, true, "was replaced just now")
	})
}
