package journal

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

// restore recreates a page as a backup tool does, with a new UID.
func (a *api) restore(cm string, data map[string]string) {
	a.put(cm, data, nil, "3")
	a.mu.Lock()
	defer a.mu.Unlock()
	a.maps[cm].Annotations[AnnotationUID] = "of the ConfigMap that was saved"
}

// on returns what a ConfigMap holds.
func (a *api) on(cm string) map[string]string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.maps[cm] == nil {
		return nil
	}
	return a.maps[cm].Data
}

const (
	firstPage   = name + "-0"
	quarantined = firstPage + ".restored.uid of h" // the first 8 bytes of the UID
)

// The volume of a restored record may be in use by now, in this cluster or another.
func TestRestoredRecordsAreQuarantined(t *testing.T) {
	a := newAPI()
	old := map[string]string{"uid-a": "1", "uid-b": "2"}
	a.restore(firstPage, old)
	a.before = func(cm *v1.ConfigMap) error {
		if cm.Name == firstPage {
			return errors.New("not now")
		}
		return nil
	}
	j, err := New(config(a))
	must(t, err)
	if _, err := j.Open(t.Context()); err == nil {
		t.Fatal("Open() succeeded without writing a page")
	}
	a.before = nil

	for _, holder := range []string{"the first", "the next"} {
		j, records, stop := open(t, config(a))
		if len(records) != 0 {
			t.Errorf("%s holder resumes %v", holder, records)
		}
		if diff := cmp.Diff(old, a.on(quarantined)); diff != "" {
			t.Errorf("%s holder: quarantined (-want +got):\n%s", holder, diff)
		}
		var keys []string
		for _, u := range j.Unread() {
			keys = append(keys, u.Key)
			if u.ConfigMap.Name != quarantined || !strings.Contains(u.Why, "backup") {
				t.Errorf("%s holder: %+v", holder, u)
			}
		}
		if diff := cmp.Diff([]string{"uid-a", "uid-b"}, keys); diff != "" {
			t.Errorf("%s holder reports other keys (-want +got):\n%s", holder, diff)
		}
		must(t, j.Put(t.Context(), "uid-c", "3"))
		j.Remove("uid-c")
		must(t, stop())
	}
}

// Our records stay, and those of the backup are quarantined.
func TestPageIsRestoredMeanwhile(t *testing.T) {
	a := newAPI()
	cfg := config(a)
	j, _, stop := open(t, cfg)
	must(t, j.Put(t.Context(), "uid-a", "1"))
	a.restore(firstPage, map[string]string{"uid-old": "0"})
	must(t, j.Put(t.Context(), "uid-b", "2"))
	if diff := cmp.Diff(map[string]string{"uid-a": "1", "uid-b": "2"}, a.on(firstPage)); diff != "" {
		t.Errorf("the page (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(map[string]string{"uid-old": "0"}, a.on(quarantined)); diff != "" {
		t.Errorf("quarantined (-want +got):\n%s", diff)
	}
	must(t, stop())
}

// Otherwise a backup made before the UID was written would be mistaken for our page.
func TestRecordsComeWithTheUIDOfTheirPage(t *testing.T) {
	a := newAPI()
	cfg := config(a)
	cfg.PageBytes = 20
	a.before = func(cm *v1.ConfigMap) error {
		if uid := cm.Annotations[AnnotationUID]; len(cm.Data) > 0 && uid != "uid of "+cm.Name {
			t.Errorf("%s is written with the UID %q and %d records", cm.Name, uid, len(cm.Data))
		}
		return nil
	}
	j, _, stop := open(t, cfg)
	for _, key := range []string{"key-1", "key-2", "key-3"} {
		must(t, j.Put(t.Context(), key, strings.Repeat("x", 14)))
	}
	if n := j.Status().ConfigMaps; n != 3 {
		t.Errorf("there are %d pages, want 3", n)
	}
	must(t, stop())
}
