//go:build integration

package killpoints

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// sample lists the points tested without -all: effects that were not yet recorded, and records whose
// action was not yet taken.
var sample = map[string][]string{
	"attach and detach":        {"ControllerPublishVolume #1 reply lost", "patch volumeattachments #2 before"},
	"fence":                    {"ControllerUnpublishVolume #1 reply lost"},
	"provision and delete":     {"CreateVolume #1 reply lost", "DeleteVolume #1 reply lost"},
	"provision, claim deleted": {"CreateVolume #1 reply lost"},
	"retain, claim deleted":    {"CreateVolume #1 reply lost"},
	"restore, claim deleted":   {"put volumesnapshots #1 after"},
	"expand on the node":       {"ControllerExpandVolume #1 reply lost", "patch persistentvolumes #1 reply lost"},
	"expand, request lowered":  {"ControllerExpandVolume #1 reply lost"},
	"modify, class changed":    {"ControllerModifyVolume #1 reply lost"},
	"snapshot and delete":      {"CreateSnapshot #1 reply lost", "DeleteSnapshot #1 reply lost"},
	"snapshot, deleted":        {"CreateSnapshot #1 reply lost"},
	"group, deleted":           {"CreateVolumeGroupSnapshot #1 reply lost"},
}

// result is a line of the report.
type result struct {
	Scenario string `json:"scenario"`
	Point    point  `json:"point"`
	Phase    phase  `json:"phase"`
	// Played is set if the process was killed at the point and the scenario completed.
	Played bool `json:"played"`
	violations
	Seconds float64 `json:"seconds"`
}

func TestKilledAtEveryPoint(t *testing.T) {
	w := startWorld(t, rig.Config{
		Nodes: 3, Topology: oneZone,
		Values: []string{
			"failover.mode=enforce", "failover.fence=detach", "failover.maxFailingNodes=100%",
			"failover.evictDeadline=2s", "failover.evictGraceMax=1s", "failover.holdOff=1s", "health.confirmAfter=1s", "health.interval=1s",
		},
		SidecarArgs: []string{"--suspect-for=2s", "--workload-free-moves=1000", "--snapshot-orphan-sweep-interval=1s"},
		NodeArgs:    []string{"--volume-health-interval=500ms", "--lease-renew-interval=1s"},
		ClusterArgs: []string{"kube-controller-manager=--attach-detach-reconcile-sync-period=2s"},
	})
	rig.Must(t, errors.Join(w.SnapshotCRDs(t.Context()), w.newClasses(t.Context()), w.restart(t.Context())))
	w.runAll(t, scenarios, "faults.json")
}

// runAll runs each scenario as a subtest, and writes the results to the file.
func (w *world) runAll(t *testing.T, scenarios []scenario, file string) {
	var results []result
	for i, s := range scenarios {
		if *all || len(sample[s.name]) > 0 {
			t.Run(s.name, func(t *testing.T) { results = append(results, w.crashEverywhere(t, s, fmt.Sprintf("s%d", i))...) })
		}
	}
	report(t, results, file)
}

// crashEverywhere first runs the scenario undisturbed to discover its requests, and then once for each request
// and phase.
func (w *world) crashEverywhere(t *testing.T, s scenario, name string) (results []result) {
	points := w.record(t, s, name+"-first")
	if *all {
		// Skip requests that do not occur in every run, such as a retry after a conflict.
		second := w.record(t, s, name+"-second")
		points = slices.DeleteFunc(points, func(p point) bool { return !slices.Contains(second, p) })
	}
	if len(points) == 0 {
		t.Fatal("no request was seen")
	}
	for j, p := range points {
		for k, ph := range phases {
			if !*all && !slices.Contains(sample[s.name], p.String()+" "+string(ph)) {
				continue
			}
			r := result{Scenario: s.name, Point: p, Phase: ph}
			t.Run(fmt.Sprintf("%s %s", p, ph), func(t *testing.T) { w.crashAt(t, s, &r, fmt.Sprintf("%s-p%d-%d", name, j, k)) })
			results = append(results, r)
		}
	}
	if !*all && len(results) != len(sample[s.name]) {
		t.Errorf("the sample is %q, and the scenario has the points %v", sample[s.name], points)
	}
	return results
}

// record runs the scenario with only its initial crashes and returns its points.
func (w *world) record(t *testing.T, s scenario, name string) (points []point) {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), runTimeout, fmt.Errorf("playing %s took longer than %v", s.name, runTimeout))
	defer cancel()
	began := time.Now()
	seen, dead := w.run(ctx, t, s, name, s.first...)
	for _, p := range seen {
		if s.has(p) {
			points = append(points, p)
		}
	}
	v, err := w.check(ctx, name, began)
	if err != nil || v != (violations{}) || dead != len(s.first) {
		t.Fatalf("with %d crashes, want %d: %+v, %v", dead, len(s.first), v, err)
	}
	return points
}

// maxAttempts limits the attempts to reach a point. Some requests depend on timing: a node's hold is
// written once or twice, depending on whether its pods and volumes leave together.
const maxAttempts = 4

func (w *world) crashAt(t *testing.T, s scenario, r *result, name string) {
	t.Helper()
	for i := range maxAttempts {
		if w.tryCrash(t, s, r, fmt.Sprintf("%s-%d", name, i)) {
			return
		}
	}
	t.Errorf("%s was not reached in %d runs", r.Point, maxAttempts)
}

// tryCrash runs the scenario with a crash at the point and reports whether the point was reached.
func (w *world) tryCrash(t *testing.T, s scenario, r *result, name string) (reached bool) {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), runTimeout, fmt.Errorf("it took longer than %v", runTimeout))
	defer cancel()
	began := time.Now()
	crashes := append(slices.Clone(s.first), crash{r.Point, r.Phase})
	_, dead := w.run(ctx, t, s, name, crashes...)
	r.Played = dead == len(crashes)
	var err error
	if r.violations, err = w.check(ctx, name, began); err != nil {
		t.Fatal(err)
	}
	if r.violations != (violations{}) {
		t.Errorf("%+v", r.violations)
	}
	r.Seconds = time.Since(began).Seconds()
	return r.Played
}

// run runs the scenario, with one process per crash. It returns the last process's requests and the
// number of crashes.
func (w *world) run(ctx context.Context, t *testing.T, s scenario, name string, crashes ...crash) (seen []point, dead int) {
	t.Helper()
	w.awaitTakeover(ctx, t)
	died, over, ended := w.trap.arm(crashes...), make(chan struct{}), make(chan error, 1)
	go func() {
		var err error
		dead, err = w.replace(ctx, s, name, died, over)
		ended <- err
	}()
	var err error
	func() {
		// Deferred because the scenario may call t.Fatal.
		defer func() { w.trap.disarm(); close(over); err = <-ended }()
		s.run(ctx, t, w, name)
	}()
	rig.Must(t, err)
	return w.trap.clear(), dead
}

// replace starts a new process after each crash until the scenario is over.
func (w *world) replace(ctx context.Context, s scenario, name string, died, over <-chan struct{}) (dead int, err error) {
	for {
		select {
		case <-died:
		case <-over:
			select {
			case <-died: // by its last request
			default:
				return dead, err
			}
		}
		dead++
		if s.afterCrash != nil {
			err = errors.Join(err, s.afterCrash(ctx, w, name))
		}
		err = errors.Join(err, w.restart(ctx))
	}
}

func report(t *testing.T, results []result, file string) {
	t.Helper()
	var b strings.Builder
	fmt.Fprintf(&b, "\n%-24s %-48s %-10s  W1   W2   I10  seconds\n", "", "killed at", "")
	for _, r := range results {
		fmt.Fprintf(&b, "%-24s %-48s %-10s %s %s %s %6.1f\n", r.Scenario, r.Point, r.Phase, r.outcome(r.W1), r.outcome(r.W2), r.outcome(r.I10), r.Seconds)
	}
	t.Log(b.String())
	if *out == "" {
		return
	}
	content, err := json.MarshalIndent(results, "", "  ")
	if err == nil {
		err = os.MkdirAll(*out, 0o755)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(*out, file), append(content, '\n'), 0o600)
	}
	rig.Check(t, err)
}

// outcome formats one invariant for the report.
func (r *result) outcome(violation string) string {
	switch {
	case violation != "":
		return "LOST"
	case r.Played:
		return "held"
	default:
		return "----"
	}
}
