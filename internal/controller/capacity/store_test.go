package capacity

import (
	"testing"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func version(uid types.UID, v, segment string) *storagev1.CSIStorageCapacity {
	o := object(segment, "c", driverName, ManagedByCentral)
	o.UID, o.ResourceVersion, o.Name = uid, v, string(uid)
	return o
}

// An older informer event does not overwrite the response to our write.
func TestStoreKeepsTheNewestVersion(t *testing.T) {
	s := newStore()
	a := item{segment: at("zone=a"), class: "c"}
	if it, n := s.put(version("u", "5", "zone=a")); it != a || n != 1 {
		t.Errorf("got %v, %d", it, n)
	}
	s.put(version("u", "10", "zone=a"))
	if it, n := s.put(version("u", "9", "zone=a")); it != a || n != 1 {
		t.Errorf("got %v, %d", it, n)
	}
	if got := s.of(a)[0].ResourceVersion; got != "10" {
		t.Errorf("version %s is kept", got)
	}
	s.put(version("v", "11", "zone=a"))
	if got := s.of(a); len(got) != 2 || got[0].Name != "u" {
		t.Errorf("got %v", got)
	}
	s.put(version("v", "what", "zone=b")) // no order is known
	if n := len(s.of(a)); n != 1 {
		t.Errorf("%d objects", n)
	}
	if it, n, known := s.remove("v"); it.segment != at("zone=b") || n != 0 || !known {
		t.Errorf("got %v, %d, %v", it, n, known)
	}
	if _, _, known := s.remove("v"); known {
		t.Error("it is still known")
	}
	s.remove("u")
	if len(s.items()) != 0 || len(s.byUID) != 0 {
		t.Error("something is left")
	}
}

func TestItemOf(t *testing.T) {
	everywhere := version("u", "1", "zone=a")
	everywhere.NodeTopology = &metav1.LabelSelector{}
	if it := itemOf(everywhere); it != (item{class: "c"}) {
		t.Errorf("got %v", it)
	}
	for name, change := range map[string]func(*storagev1.CSIStorageCapacity){
		"no topology": func(o *storagev1.CSIStorageCapacity) { o.NodeTopology = nil },
		"no class":    func(o *storagev1.CSIStorageCapacity) { o.StorageClassName = "" },
		"expressions": func(o *storagev1.CSIStorageCapacity) {
			o.NodeTopology.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: "x", Operator: metav1.LabelSelectorOpExists}}
		},
	} {
		o := version("u", "1", "zone=a")
		change(o)
		if it := itemOf(o); it != (item{malformed: "u"}) {
			t.Errorf("%s: got %v", name, it)
		}
	}
}
