//go:build integration

package e2e

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// alertsTimeout only ends a scenario that is stuck. The longest takes about 17 minutes.
	alertsTimeout = 85 * time.Minute
	podDownAlert  = "HASidecarPodDown"
)

// defaultsWorld installs `ha-sidecar cluster` with Helm on three nodes. Unlike in the other worlds, every timer of
// Kubernetes and of ha-sidecar has its default.
func defaultsWorld(t *testing.T, changes ...func(*rig.Config)) (context.Context, *world) {
	t.Helper()
	t.Parallel()

	cfg := rig.Config{
		Dir: rig.TempDir(t), Nodes: 3, Replicas: 2, ClusterMode: true, ByHelm: true,
		Health: "none", FeatureGates: "CSIVolumeHealth=false", Values: []string{"failover.mode=enforce"},
	}
	for _, change := range changes {
		change(&cfg)
	}

	ctx := rig.Context(t, alertsTimeout)
	return ctx, &world{Rig: rig.StartTest(ctx, t, cfg), dir: cfg.Dir}
}

// desk is what the user on call sees: the alerts of a real Prometheus, and a terminal that runs status --watch.
// When the test ends, it logs all of that in order.
type desk struct {
	t          *testing.T
	prometheus *rig.Prometheus

	mu sync.Mutex
	// faultAt is the time from which the log counts.
	faultAt time.Time
	entries []deskEntry
	// screens has all that status has printed, errors included.
	screens []string
	// latest is Prometheus' last evaluation, and pages has each critical alert that has ever fired.
	latest rig.Evaluation
	pages  []rig.Alert
}

type deskEntry struct {
	at   time.Time
	text string
}

// openDesk starts Prometheus, and status --watch with the arguments. It waits until both show the leader's survey.
func (w *world) openDesk(ctx context.Context, t *testing.T, statusArgs ...string) *desk {
	t.Helper()

	prometheus, err := w.StartPrometheus(ctx)
	rig.Must(t, err)

	d := &desk{t: t, prometheus: prometheus, faultAt: time.Now()}
	t.Cleanup(d.log)

	var following sync.WaitGroup
	following.Go(func() { d.followAlerts(ctx) })
	t.Cleanup(following.Wait)

	plugin, err := rig.Program(rig.Plugin)
	rig.Must(t, err)

	args := append([]string{"status", "--watch", "--kubeconfig=" + w.Cluster.Kubeconfig(), "--address=" + w.forwardToLeader(t)}, statusArgs...)
	watch, err := process.Start(process.Config{Path: plugin, Args: args, Log: d})
	rig.Must(t, err)
	t.Cleanup(func() {
		rig.Check(t, watch.Err())
		watch.Kill()
	})

	d.note("The user runs kubectl ha-sidecar status --watch %s", strings.Join(statusArgs, " "))
	d.awaitQuery(ctx, "ha_sidecar_stateful_pods > 0")
	d.await(ctx, "status prints a screen", func() bool { return d.screen() != "" })
	return d
}

// forwardToLeader returns an address at which the current leader answers. It stands for the port-forward, which needs
// a pod, and waits for the next leader as status does.
func (w *world) forwardToLeader(t *testing.T) string {
	server := httptest.NewServer(http.HandlerFunc(func(res http.ResponseWriter, req *http.Request) {
		for answered := false; !answered; {
			leader, err := w.AwaitLeaderPod(req.Context())
			if err != nil || req.Context().Err() != nil {
				http.Error(res, "no leader has answered", http.StatusBadGateway)
				return
			}

			// If the leader dies before it answers, the next round asks its successor.
			answered = true
			proxy := &httputil.ReverseProxy{
				// Unlike Director, Rewrite adds no X-Forwarded-For, for which the debug pages would refuse the request.
				Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: w.Endpoint(leader)}) },
				ErrorHandler: func(http.ResponseWriter, *http.Request, error) { answered = false },
			}
			proxy.ServeHTTP(res, req)
		}
	}))
	t.Cleanup(server.Close)

	return server.Listener.Addr().String()
}

var (
	frameHeading = regexp.MustCompile(`(?m)^--- \d\d:\d\d:\d\d UTC\n`)
	anyDuration  = regexp.MustCompile(`\b(\d+[hms])+\b`)
)

// Write receives the output of status, which prints each screen with one write. The log leaves out a screen that
// differs from the one before only in its durations.
func (d *desk) Write(output []byte) (int, error) {
	for _, screen := range frameHeading.Split(string(output), -1) {
		if screen == "" {
			continue
		}

		if anyDuration.ReplaceAllString(screen, "") != anyDuration.ReplaceAllString(d.screen(), "") {
			d.note("SCREEN\n%s", screen)
		}

		d.mu.Lock()
		d.screens = append(d.screens, screen)
		d.mu.Unlock()
	}
	return len(output), nil
}

// followAlerts records each alert that fires, changes its text or resolves, until ctx ends.
func (d *desk) followAlerts(ctx context.Context) {
	var before map[string]string
	wait.UntilWithContext(ctx, func(ctx context.Context) {
		evaluation, err := d.prometheus.LastEvaluation(ctx)
		if err != nil {
			if ctx.Err() == nil {
				d.t.Error(err)
			}
			return
		}

		now := map[string]string{}
		for _, alert := range evaluation.Firing {
			now[nameAndLabels(alert)] = fmt.Sprintf("summary: %s\ndescription: %s", alert.Annotations["summary"], alert.Annotations["description"])
		}
		d.noteChanges(before, now)
		before = now

		d.mu.Lock()
		defer d.mu.Unlock()
		d.latest = evaluation
		for _, alert := range evaluation.Firing {
			isKnown := slices.ContainsFunc(d.pages, func(page rig.Alert) bool { return maps.Equal(page.Labels, alert.Labels) })
			if alert.Labels["severity"] == "critical" && !isKnown {
				d.pages = append(d.pages, alert)
			}
		}
	}, time.Second)
}

// noteChanges compares two sets of firing alerts. Each has the alerts' texts by their names and labels.
func (d *desk) noteChanges(before, now map[string]string) {
	for _, alert := range slices.Sorted(maps.Keys(now)) {
		switch before[alert] {
		case "":
			d.note("FIRING %s\n%s", alert, now[alert])
		case now[alert]:
		default:
			d.note("CHANGED %s\n%s", alert, now[alert])
		}
	}

	for _, alert := range slices.Sorted(maps.Keys(before)) {
		if now[alert] == "" {
			d.note("RESOLVED %s", alert)
		}
	}
}

func nameAndLabels(alert rig.Alert) string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(alert.Labels)) {
		if name != "alertname" {
			pairs = append(pairs, fmt.Sprintf("%s=%q", name, alert.Labels[name]))
		}
	}
	return alert.Labels["alertname"] + "{" + strings.Join(pairs, ", ") + "}"
}

// note adds an entry to the log.
func (d *desk) note(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.entries = append(d.entries, deskEntry{time.Now(), fmt.Sprintf(format, args...)})
}

// noteFault adds the entry from which the log counts its times.
func (d *desk) noteFault(what string) {
	d.note("FAULT: %s", what)

	d.mu.Lock()
	defer d.mu.Unlock()
	d.faultAt = time.Now()
}

func (d *desk) log() {
	var text strings.Builder
	for _, entry := range d.entries {
		indented := strings.ReplaceAll(strings.TrimSpace(entry.text), "\n", "\n        | ")
		fmt.Fprintf(&text, "%+6.0fs %s\n", entry.at.Sub(d.faultAt).Seconds(), indented)
	}
	d.t.Logf("what the user saw, with the time since the fault (Prometheus scrapes and evaluates every %v):\n%s", d.prometheus.Interval, &text)
}

// screen returns what status has printed last.
func (d *desk) screen() string {
	d.mu.Lock()
	defer d.mu.Unlock()

	if len(d.screens) == 0 {
		return ""
	}
	return d.screens[len(d.screens)-1]
}

// firing returns the alerts of a name that fire now.
func (d *desk) firing(name string) []rig.Alert {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(d.latest.Firing), func(alert rig.Alert) bool { return alert.Labels["alertname"] != name })
}

// await checks the condition every second, since each scenario waits for minutes.
func (d *desk) await(ctx context.Context, what string, condition func() bool) {
	d.t.Helper()

	err := wait.PollUntilContextCancel(ctx, time.Second, true, func(context.Context) (bool, error) { return condition(), nil })
	if err != nil {
		d.t.Fatalf("waiting until %s: %v", what, context.Cause(ctx))
	}
}

func (d *desk) awaitQuery(ctx context.Context, expr string) {
	d.t.Helper()

	d.await(ctx, "Prometheus has "+expr, func() bool {
		holds, err := d.prometheus.Holds(ctx, expr)
		rig.Must(d.t, err)
		return holds
	})
}

// awaitEvaluation waits until the alerts reflect the present: Prometheus scrapes, and then evaluates every rule.
func (d *desk) awaitEvaluation(ctx context.Context) {
	d.t.Helper()

	d.awaitQuery(ctx, fmt.Sprintf("timestamp(ha_sidecar_stateful_pods) > %d", time.Now().Unix()+1))

	scraped := time.Now()
	d.await(ctx, "Prometheus evaluates the rules", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.latest.At.After(scraped)
	})
}

// awaitCalm waits until the screen has no pod that is down, and no page for a pod fires.
func (d *desk) awaitCalm(ctx context.Context) {
	d.t.Helper()

	d.await(ctx, "the screen has no pod that is down", func() bool { return !strings.Contains(d.screen(), "Down now") })
	d.awaitEvaluation(ctx)
	d.await(ctx, podDownAlert+" resolves", func() bool { return len(d.firing(podDownAlert)) == 0 })
}

// wantNoPageExcept checks that no other critical alert has ever fired.
func (d *desk) wantNoPageExcept(names ...string) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, page := range d.pages {
		if !slices.Contains(names, page.Labels["alertname"]) {
			d.t.Errorf("the user was paged by %s", nameAndLabels(page))
		}
	}
}

// wantOnNoScreen checks that status has never printed any of the texts.
func (d *desk) wantOnNoScreen(texts ...string) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, text := range texts {
		if i := slices.IndexFunc(d.screens, func(screen string) bool { return strings.Contains(unwrapped(screen), text) }); i >= 0 {
			d.t.Errorf("a screen has %q:\n%s", text, d.screens[i])
		}
	}
}

// unwrapped joins the lines of a screen, so that a phrase is found wherever its line breaks.
func unwrapped(screen string) string { return strings.Join(strings.Fields(screen), " ") }
