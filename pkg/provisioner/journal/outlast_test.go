package journal

import (
	"testing"
	"testing/synctest"
	"time"
)

// Each holder learns how long earlier operations may continue, including those from before the previous
// holder.
func TestOutlasting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		holder := func(outlast, want time.Duration) {
			t.Helper()
			cfg := config(a)
			cfg.Outlast = outlast
			j, _, stop := open(t, cfg)
			if got := j.Outlasting(); got != want {
				t.Errorf("%v after the last holder, want %v", got, want)
			}
			time.Sleep(time.Minute)
			must(t, j.Put(t.Context(), "uid-1", "one"))
			must(t, stop())
		}
		holder(10*time.Minute, 0)
		holder(15*time.Second, 10*time.Minute)
		holder(15*time.Second, 9*time.Minute)
		j, _, stop := open(t, config(a))
		j.Remove("uid-1")
		must(t, stop())
		holder(0, 0) // nothing was left
		// Invalid values are ignored or clamped.
		for text, want := range map[string]time.Duration{"": 0, "long": 0, "-5m": 0, "1000000h": maxOutlast} {
			a.mu.Lock()
			a.maps[firstPage].Annotations[annotationOutlast] = text
			a.mu.Unlock()
			j, err := New(config(a))
			must(t, err)
			_, err = j.Open(t.Context())
			must(t, err)
			if got := j.Outlasting(); got != want {
				t.Errorf("%q: %v, want %v", text, got, want)
			}
		}
	})
}
