package journal

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

// Unreadable entries are reported, and survive takeovers, writes, conflicts and deletion of the page.
func TestUnreadableEntriesArePreserved(t *testing.T) {
	a := newAPI()
	binary := map[string][]byte{"uid-b": {0xff, 0}}
	a.put(name+"-0", map[string]string{"uid-a": "1"}, binary, "3")
	a.put(name+"-00", map[string]string{"uid-c": "2", "uid-d": "3"}, map[string][]byte{"uid-e": {1}}, "99")
	a.put(name+"-backup", nil, nil, "99")
	stays := func(when string) {
		t.Helper()
		if diff := cmp.Diff(binary, a.page(name+"-0").BinaryData); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
		if diff := cmp.Diff(map[string]string{"uid-c": "2", "uid-d": "3"}, a.page(name+"-00").Data); diff != "" || len(a.page(name+"-00").BinaryData) != 1 {
			t.Errorf("%s, on the other (-want +got):\n%s", when, diff)
		}
	}
	j, records, stop := open(t, config(a))
	equal(t, "records", map[string]string{"uid-a": "1"}, records)
	if got := j.Status(); got.Epoch != 4 {
		t.Errorf("the epoch is %d, want 4", got.Epoch)
	}
	var got []string
	for _, u := range j.Unread() {
		got = append(got, u.ConfigMap.Name+" "+string(u.ConfigMap.UID)+" "+u.Key+": "+u.Why)
	}
	page, other := name+"-0 uid of "+name+"-0 ", name+"-00 uid of "+name+"-00 "
	const notAPage = ": the ConfigMap has the label of the journal and not the name of a page"
	want := []string{page + "uid-b: it is binary data", other + "uid-c" + notAPage, other + "uid-d" + notAPage, other + "uid-e: it is binary data"}
	equal(t, "unread", want, got)
	stays("after the takeover")
	must(t, j.Put(t.Context(), "uid-f", "4"))
	j.Remove("uid-a")
	must(t, j.Put(t.Context(), "uid-g", "5"))
	stays("after a write")

	a.delete(name + "-0")
	must(t, j.Put(t.Context(), "uid-h", "6"))
	stays("after the page was deleted")

	// An earlier holder of another version adds an entry.
	late := a.page(name + "-0").DeepCopy()
	binary = map[string][]byte{"uid-b": {0xff, 0}, "uid-i": {2}}
	a.put(name+"-0", late.Data, binary, "3")
	must(t, j.Put(t.Context(), "uid-j", "7"))
	stays("after a conflict")
	must(t, stop())
	j, _, stop = open(t, config(a))
	if n := len(j.Unread()); n != 5 {
		t.Errorf("the next holder cannot read %d, want 5", n)
	}
	stays("after the next takeover")
	must(t, stop())
}

func TestBinaryDataCountsTowardsPageSize(t *testing.T) {
	a := newAPI()
	cfg := config(a)
	cfg.PageBytes = 50
	a.put(name+"-0", nil, map[string][]byte{"b": make([]byte, 40)}, "1")
	j, _, stop := open(t, cfg)
	must(t, j.Put(t.Context(), "key", strings.Repeat("x", 10)))
	if page := j.Page("key"); page.Name != name+"-1" {
		t.Errorf("the record is on %s", page.Name)
	}
	must(t, stop())
}

// The volume of a restored record may be in use by now, in this cluster or another.
func TestRestoredRecordsAreQuarantined(t *testing.T) {
	a := newAPI()
	old := map[string]string{"uid-a": "1", "uid-b": "2"}
	a.restore(firstPage, old)
	a.fail(errors.New("not now"), firstPage)
	j, err := New(config(a))
	must(t, err)
	if _, err := j.Open(t.Context()); err == nil {
		t.Fatal("Open() succeeded without writing a page")
	}
	a.SetFault(nil)

	for _, holder := range []string{"the first", "the next"} {
		j, records, stop := open(t, config(a))
		if len(records) != 0 {
			t.Errorf("%s holder resumes %v", holder, records)
		}
		if diff := cmp.Diff(old, a.page(quarantined).Data); diff != "" {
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
	equal(t, "the page", map[string]string{"uid-a": "1", "uid-b": "2"}, a.page(firstPage).Data)
	equal(t, "quarantined", map[string]string{"uid-old": "0"}, a.page(quarantined).Data)
	must(t, stop())
}

// Otherwise a backup made before the UID was written would be mistaken for our page.
func TestRecordsComeWithTheUIDOfTheirPage(t *testing.T) {
	a := newAPI()
	cfg := config(a)
	cfg.PageBytes = 20
	a.beforeWrite(func(cm *v1.ConfigMap) error {
		if uid := cm.Annotations[AnnotationUID]; len(cm.Data) > 0 && uid != "uid of "+cm.Name {
			t.Errorf("%s is written with the UID %q and %d records", cm.Name, uid, len(cm.Data))
		}
		return nil
	})
	j, _, stop := open(t, cfg)
	for _, key := range []string{"key-1", "key-2", "key-3"} {
		must(t, j.Put(t.Context(), key, strings.Repeat("x", 14)))
	}
	if n := j.Status().ConfigMaps; n != 3 {
		t.Errorf("there are %d pages, want 3", n)
	}
	must(t, stop())
}
