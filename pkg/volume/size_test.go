package volume_test

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Rounding still shows which size is larger.
func TestSizesAreComparedInOneUnit(t *testing.T) {
	const mi, gi = 1 << 20, 1 << 30
	for _, c := range []struct {
		a, b         int64
		textA, textB string
	}{
		{107374183, 108 * mi, "102.4Mi", "108Mi"},
		{gi, 2 * gi, "1Gi", "2Gi"},
		{gi, 3 * gi / 2, "1Gi", "1.5Gi"},
		{512 * mi, gi, "512Mi", "1024Mi"},
		{gi - 1, gi, "1073741823 bytes", "1073741824"},
		{gi + mi, gi + 2*mi, "1025Mi", "1026Mi"},
		{0, gi, "0 bytes", "1073741824"},
		{gi, gi, "1Gi", "1Gi"},
		{1<<60 - 1, 1 << 60, "1152921504606846975 bytes", "1152921504606846976"},
	} {
		if a, b := volume.SizeTexts(c.a, c.b); a != c.textA || b != c.textB {
			t.Errorf("SizeTexts(%d, %d) = %q, %q, want %q, %q", c.a, c.b, a, b, c.textA, c.textB)
		}
	}
	if got := volume.SizeText(108 * mi); got != "108Mi" {
		t.Errorf("SizeText: %s", got)
	}
}
