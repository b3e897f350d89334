package app

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/internal/report/history"
	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/internal/report/survey"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// buildSurvey creates the leader's side of ha-sidecar status. Without an endpoint, only the history of moves is kept.
func buildSurvey(d deps, c *controllers) ([]task, error) {
	outages, err := outage.New(outage.Config{
		Drivers: d.drivers, Health: c.monitor, Leases: c.leases, Failover: c.decider, Operations: c.operations, FenceWaits: c.fenceWaits, StopErasesDisks: c.stopErasesDisks,
		OptIn: d.opts.Failover.Policy.Scope == plan.ScopeOptIn, OverridesBudgets: d.opts.Failover.OverridePDB,
		MayWrite: func() bool { return c.mover != nil && d.opts.enforces() && d.leader.IsLeader() },
		Client:   d.clients.Work, Informers: d.shared, Recorder: d.recorder, Registry: d.registry, Clock: clock.RealClock{},
	})
	if err != nil {
		return nil, err
	}

	c.outages = outages
	tasks := []task{{name: "outages", run: outages.Run}}
	if d.keepsHistory(c) {
		recorder := history.NewRecorder(history.Config{
			Lease: leaseName(ownLease, d.drivers.Name()), ConfigMaps: d.clients.Work.CoreV1().ConfigMaps(d.namespace), Observe: outages.Observe,
		})
		tasks = append(tasks, task{name: "history", run: recorder.Run})
	}
	if d.opts.endpoint() == "" {
		return tasks, nil
	}

	c.surveyor, err = survey.New(survey.Config{
		Drivers: d.drivers, Failover: c.decider, Operations: c.operations, Unmonitored: c.monitor.Unmonitored,
		Problems: func() []status.Problem { return d.processProblems(c) }, Caveats: c.fenceCaveats,
		ProcessCaveats: func() []move.Check { return d.processCaveats(c) },
		Observes:       d.opts.Failover.Mode == string(plan.ModeObserve), OverridesBudgets: d.opts.Failover.OverridePDB,
		Dependencies: d.dependencyChecker(c).Check,
		Outages:      outages.Now, LowerOrdinalStopped: outages.LowerOrdinalStopped, FenceWaits: c.fenceWaits,
		DriverReports: d.driverMovesPods(), PreventsSecondWriter: c.preventsSecondWriter,
		LacksRightToPatchPods: func() bool { return d.opts.enforces() && c.tolerations != nil && !c.mayPatchPods.Load() },
		Informers:             d.shared, Registry: d.registry, Clock: clock.RealClock{},
		MovedLastHour: outages.MovedLastHour, Holds: c.holds, Subjects: outages.Subjects, Recorder: d.bulkEvents,
	})
	if err != nil {
		return nil, err
	}
	return append(tasks, task{name: "survey", run: c.surveyor.Run}), nil
}

// keepsHistory is false in the mode observe, which creates no object.
func (d deps) keepsHistory(c *controllers) bool { return c.mover != nil && d.opts.enforces() }

func (c *controllers) operations() []move.Progress {
	if c.mover == nil {
		return nil
	}
	return c.mover.Progress()
}

// processProblems returns the problems that need no survey, for both the report and the gauges.
func (d deps) processProblems(c *controllers) []status.Problem {
	problems, _ := d.checkDriver()
	for _, denial := range c.lastDenials() {
		problems = append(problems, denial.Problem)
	}
	problems = append(problems, d.checkSettings(c)...)
	if d.others != nil {
		problems = append(problems, d.others.Problems()...)
	}
	return problems
}

// processCaveats returns the checks for the moves that fail without the driver or without a permission.
func (d deps) processCaveats(c *controllers) []move.Check {
	_, checks := d.checkDriver()
	for _, denial := range c.lastDenials() {
		checks = append(checks, denial.Caveats)
	}
	return checks
}

// checkSettings returns the problems of the process's own flags.
func (d deps) checkSettings(c *controllers) (problems []status.Problem) {
	add := func(code, message, remedy string) {
		problems = append(problems, status.Problem{Code: code, Message: message, Remedy: remedy})
	}

	enforce := "set --failover-mode=enforce (failover.mode in the chart)"
	if d.driver != nil {
		enforce = "set --failover-mode=enforce (--mode of inject, or failover.mode in the chart)"
	}
	switch {
	case c.decider == nil && !d.opts.failoverIsOff():
		add(status.NotEnforcing, "the failover controller is not enabled, so no pod is moved", `add "*" to --controllers (sidecar.controllers in the chart)`)
	case c.decider == nil:
		add(status.NotEnforcing, "failover is off, so no pod is moved", "to see what it would do, set --failover-mode=observe (failover.mode in the chart)")
	case c.mover == nil:
		add(status.NotEnforcing, "failover only observes, because the attacher controller is disabled", "enable it in place of external-attacher, and "+enforce+"; or install ha-sidecar cluster instead")
	case !d.opts.enforces():
		add(status.NotEnforcing, "failover only observes, so no pod is moved", enforce+"; to begin with one workload, also set --failover-scope=opt-in (failover.scope in the chart)")
	}

	if d.builtFor.lacksFence {
		capability := d.opts.fence().capability
		add(status.FenceUnusable, capability.missing, capability.remedy)
	}

	if csiDrivers := d.shared.Storage().V1().CSIDrivers(); c.decider != nil && csiDrivers.Informer().HasSynced() {
		all, _ := csiDrivers.Lister().List(labels.Everything()) // listers do not fail
		for _, name := range coverage.Unknown(d.opts.Cluster.driverNames(), all) {
			add(status.UnknownDriver, "--drivers names "+name+", which has no CSIDriver object", "take the name from kubectl get csidrivers")
		}
	}

	problems = append(problems, d.opts.conflictingFlags()...)
	problems = append(problems, d.checkHealthSources(c)...)
	problems = append(problems, d.checkProbe(c)...)
	problems = append(problems, c.features.Problems()...)
	problems = append(problems, c.fenceProblems()...)

	// A vendor's pod stops its driver together with the sidecars, so a longer drain would not help there.
	canDrain := d.driver != nil && os.Getenv(coverage.EnvInjected) == ""
	if timeout := d.opts.longestTimeout(); canDrain && timeout > d.opts.DrainTimeout {
		problems = append(problems, status.Problem{
			Code: status.TimeoutExceedsDrain, Warning: true,
			Message: fmt.Sprintf("a call to the driver may take %v, but a stop waits only %v for it; the next leader then has to wait for the leases and for the call", timeout, d.opts.DrainTimeout),
			Remedy:  "raise --drain-timeout (sidecar.extraArgs in the chart), and the pod's terminationGracePeriodSeconds to 10s more; or lower that timeout",
		})
	}
	return problems
}

// reporter answers the requests of ha-sidecar status.
type reporter struct {
	deps
	process *process
	built   *controllers
}

// mode returns the failover mode that is in effect. It is off if the failover controller is disabled.
func (r *reporter) mode() string {
	if r.built.decider == nil {
		return string(plan.ModeOff)
	}
	return r.opts.Failover.Mode
}

// describe fills in the identity and the settings of the process, for both the report and the gauges.
func (r *reporter) describe(in *status.Instance) {
	in.Name = r.drivers.Name()
	in.Version = version.Get().Version
	in.Acting = r.leader.IsLeader()
	in.Controllers = r.built.running
	in.Namespace = r.namespace
	in.Lease = leaseName(ownLease, in.Name)
	in.Mode = r.mode()
	in.Fence = r.built.fenceNames(r.opts)
	in.Scope = string(r.opts.Failover.Policy.Scope)
	in.NodeFailure = r.opts.Failover.NodeFailure
}

// report returns what the survey knows, together with the identity and the settings of the process. A standby answers too.
func (r *reporter) report(ctx context.Context, q survey.Query) (report status.Report, err error) {
	r.refreshDenials(ctx, r.process.enabled, r.built)

	if r.built.surveyor == nil {
		report.Instance.Problems = r.processProblems(r.built)
	} else {
		report, err = r.built.surveyor.Report(ctx, q)
		if err != nil {
			return report, err
		}
	}

	in := &report.Instance
	r.describe(in)
	if q == (survey.Query{}) && !in.SurveyedAt.IsZero() {
		r.built.describeTests(ctx, in)
	}
	in.Problems = slices.Concat(r.process.checkLeases(r.drivers.Name()), in.Problems)
	report.TypeMeta = metav1.TypeMeta{APIVersion: status.APIVersion, Kind: "Report"}
	return report, nil
}

// serveStatus serves status.Path.
func (d *debug) serveStatus(w http.ResponseWriter, req *http.Request) {
	r := d.reporter.Load()
	if r == nil {
		http.Error(w, notBuilt, http.StatusServiceUnavailable)
		return
	}

	q := survey.Query{Pod: req.FormValue("pod"), Node: req.FormValue("node")}
	namesOnlyAPod := q.Node == "" && strings.Contains(q.Pod, "/")
	if q.Pod != "" && !namesOnlyAPod {
		http.Error(w, "use ?pod=NAMESPACE/NAME or ?node=NAME", http.StatusBadRequest)
		return
	}

	report, err := r.report(req.Context(), q)
	switch {
	case errors.Is(err, survey.ErrNoNode):
		http.Error(w, err.Error(), http.StatusUnprocessableEntity) // status takes 404 for the answer of another program
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	var body io.Writer = w
	if strings.Contains(req.Header.Get("Accept-Encoding"), "gzip") { // tens of megabytes in a large cluster
		w.Header().Set("Content-Encoding", "gzip")
		compressed, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
		defer func() { _ = compressed.Close() }()
		body = compressed
	}
	_ = json.NewEncoder(body).Encode(report) // it fails only if the client has gone
}

// processGauges show how the process is set, and whether it acts. They are computed at each scrape, because a
// StorageClass can declare a fence at any time.
type processGauges struct {
	metricset.Collector
	reporter     *reporter
	info, acting *metrics.Desc
}

func (r *reporter) registerGauges() error {
	g := &processGauges{reporter: r}
	g.info = g.Gauge("ha_sidecar_failover_info", "Always 1; the labels are the settings of failover.", "driver", "mode", "fence", "scope")
	g.acting = g.Gauge("ha_sidecar_acting", "1 if this process holds all its leases, and so runs its controllers.")
	return new(metricset.Set).Register(r.registry, g)
}

// CollectWithStability implements metrics.StableCollector.
func (g *processGauges) CollectWithStability(ch chan<- metrics.Metric) {
	var in status.Instance
	g.reporter.describe(&in)
	acting := 0
	if in.Acting {
		acting = 1
	}
	ch <- metricset.Sample(g.acting, acting)
	ch <- metricset.Sample(g.info, 1, in.Name, in.Mode, in.Fence, in.Scope)
}
