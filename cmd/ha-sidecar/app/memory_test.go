package app

import "testing"

func TestHeadroomShrinksAsTheHeapGrows(t *testing.T) {
	for liveMiB, want := range map[uint64]int{0: 100, 16: 100, 32: 50, 80: 20, 4000: 20} {
		if got := gcPercent(liveMiB << 20); got != want {
			t.Errorf("gcPercent(%d MiB) = %d, want %d", liveMiB, got, want)
		}
	}
}
