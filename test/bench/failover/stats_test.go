package main

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestStats(t *testing.T) {
	seconds := func(n int) (all []time.Duration) {
		for _, i := range rand.Perm(n) {
			all = append(all, time.Duration(i+1)*time.Second)
		}
		return all
	}
	for _, want := range []Stats{
		{}, {N: 1, P50: 1, P99: 1, Max: 1}, {N: 2, P50: 1, P99: 2, Max: 2},
		{N: 50, P50: 25, P99: 50, Max: 50}, {N: 100, P50: 50, P99: 99, Max: 100}, {N: 200, P50: 100, P99: 198, Max: 200},
	} {
		if got := statsOf(seconds(want.N)); got != want {
			t.Errorf("of %d: %+v, want %+v", want.N, got, want)
		}
	}
}

// measured is a result of two lost paths. The later eviction comes after slowest milliseconds.
func measured(slowest int) *Result {
	p := &Phase{Name: "monitored", Failovers: []Sample{
		{Off: at(0), Accepted: at(17000), Wrote: at(18500)},
		{Off: at(0), Accepted: at(slowest), Wrote: at(32000)},
	}}
	monitored := monitoredPhase(2)
	p.summarize(monitored.rows, monitored.bars)
	return &Result{CPUs: 2, Phases: []*Phase{p}}
}

func TestReport(t *testing.T) {
	for _, tc := range []struct {
		slowest  int
		wantText string
	}{
		{30000, "  met     monitored: p99 of lost -> evicted"},
		{30001, "  NOT MET monitored: p99 of lost -> evicted"},
	} {
		var out bytes.Buffer
		r := measured(tc.slowest)
		if r.printBars(&out); !strings.Contains(out.String(), tc.wantText) {
			t.Errorf("slowest %d ms: it prints\n%s", tc.slowest, &out)
		}
	}
	var out bytes.Buffer
	measured(23000).Phases[0].print(&out)
	for _, want := range []string{
		"lost -> evicted                            2  17.000 s  23.000 s  23.000 s",
		"lost -> writes elsewhere                   2  18.500 s  32.000 s  32.000 s",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no line %q in\n%s", want, &out)
		}
	}
}

func TestSave(t *testing.T) {
	path, want := filepath.Join(t.TempDir(), "failover.json"), measured(23000)
	if err := want.save(path); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	got := &Result{}
	if err := json.Unmarshal(content, got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("want -, got +\n%s", diff)
	}
}
