package volume

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// stored reads a record as a release wrote it. Version 1 is from commit 4e29cd3, except for the newer
// network fence.
func stored(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(content))
}

// Released records survive a round trip unchanged.
func TestRecordsOfReleasesAreReadWhole(t *testing.T) {
	hold, err := ParseHoldRecord(stored(t, "v1/hold.json"))
	if err != nil {
		t.Fatal(err)
	}
	if again, err := hold.Encode(); err != nil || again != stored(t, "v1/hold.json") {
		t.Errorf("the hold is written as %s, %v", again, err)
	}
	va := &storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{AnnotationFenced: stored(t, "v1/fence.json")}}}
	fence, ok, err := FenceRecordOf(va)
	if err != nil || !ok {
		t.Fatalf("%v, %v", ok, err)
	}
	if again, err := fence.Encode(); err != nil || again != stored(t, "v1/fence.json") {
		t.Errorf("the fence is written as %s, %v", again, err)
	}
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{NetworkFenceKey("d"): stored(t, "v1/networkfence.json")}}}
	network, err := NetworkFenceRecordOf(node, "d")
	if err != nil {
		t.Fatal(err)
	}
	if again, err := network.Encode(); err != nil || again != stored(t, "v1/networkfence.json") {
		t.Errorf("the network fence is written as %s, %v", again, err)
	}
}
