package app

import "testing"

func TestHeadroomShrinksAsTheHeapGrows(t *testing.T) {
	for liveMiB, want := range map[uint64]int{0: 100, 16: 100, 32: 50, 80: 20, 4000: 20} {
		if got := gcPercent(liveMiB << 20); got != want {
			t.Errorf("gcPercent(%d MiB) = %d, want %d", liveMiB, got, want)
		}
	}
}

func TestBurstEndsOnce(t *testing.T) {
	var d burstDetector
	allocated := uint64(0)
	for second := range 100 {
		if allocated += 1 << 20; second == 30 || second == 35 {
			allocated += burstBytes
		}
		if got := d.ended(allocated); got != (second == 35+quietSeconds) {
			t.Errorf("second %d: ended is %v", second, got)
		}
	}
}
