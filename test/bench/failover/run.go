package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/results"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

type options struct {
	out           string
	nodeVolumes   string
	nodePods      int
	unlimited     bool
	monitoredRuns int
}

// phase is one world and what is measured in it.
type phase struct {
	name, title string
	bound       time.Duration
	config      rig.Config
	// measure returns the failovers, and the script's moves.
	measure func(context.Context, *rig.Rig) (failovers, scripted []observation, err error)
	rows    []row
	bars    func(failovers []Sample) []Bar
}

func (o options) phases() (phases []phase, err error) {
	if o.monitoredRuns > 0 {
		phases = append(phases, monitoredPhase(o.monitoredRuns))
	}
	for _, field := range strings.FieldsFunc(o.nodeVolumes, func(r rune) bool { return r == ',' }) {
		volumes, err := strconv.Atoi(field)
		if err != nil || volumes < 1 {
			return nil, fmt.Errorf("--node-volumes=%s: %q is no number of volumes", o.nodeVolumes, field)
		}
		if o.unlimited {
			phases = append(phases, nodeVolumesPhase(volumes, o.nodePods, noLimits))
		}
		phases = append(phases, nodeVolumesPhase(volumes, o.nodePods, defaultLimits))
	}
	if len(phases) == 0 {
		return nil, errors.New("give --monitored-runs or --node-volumes")
	}
	return phases, nil
}

func run(ctx context.Context, o options) error {
	out, err := filepath.Abs(o.out)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	result := &Result{Started: time.Now(), CPUs: runtime.NumCPU()}
	phases, err := o.phases()
	if err != nil {
		return err
	}

	fmt.Print(preamble)
	for _, p := range phases {
		measured, failed := runPhase(ctx, out, p)
		if failed != nil {
			// What was measured before is kept.
			err = fmt.Errorf("measuring %s: %w", p.name, failed)
			break
		}
		measured.print(os.Stdout)
		result.Phases = append(result.Phases, measured)
	}

	result.printBars(os.Stdout)
	return errors.Join(err, result.save(filepath.Join(out, "failover.json")))
}

// runPhase builds the phase's world, measures in it, and reads the times from
// the API server's own log once the world has ended.
func runPhase(ctx context.Context, out string, p phase) (_ *Phase, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, p.bound, fmt.Errorf("it took longer than %v", p.bound))
	defer cancel()
	// Unix socket paths are limited in length, so use a short directory.
	dir, err := os.MkdirTemp("", "ha-bench-")
	if err != nil {
		return nil, err
	}
	p.config.Dir, p.config.AuditLog = dir, filepath.Join(out, p.name+"-audit.log")
	// Other benches keep their results there too.
	logs := filepath.Join(out, p.name+"-logs")
	// The API server would append to the last run's log.
	if err := os.Remove(p.config.AuditLog); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	fmt.Printf("\n%s\n", p.title)
	measured := &Phase{Name: p.name, Title: p.title, Settings: settings(p.config), LoadBefore: load()}
	world, err := rig.Start(ctx, p.config)
	if err != nil {
		return nil, fmt.Errorf("%w; the logs are in %s", err, filepath.Join(dir, "logs"))
	}
	failovers, scripted, err := p.measure(ctx, world)
	measured.LoadAfter = load()
	if err := errors.Join(err, world.Stop(), keepLogs(dir, logs)); err != nil {
		return nil, err
	}
	log, err := readAuditFile(p.config.AuditLog)
	if err != nil {
		return nil, err
	}
	if measured.Failovers, err = log.samples(failovers); err != nil {
		return nil, fmt.Errorf("failovers: %w", err)
	}
	if measured.Scripted, err = log.samples(scripted); err != nil {
		return nil, fmt.Errorf("the script's moves: %w", err)
	}
	if len(scripted) > 0 {
		measured.Requests = log.requestsDuring(measured.Failovers)
		measured.ScriptRequests = log.requestsDuring(measured.Scripted)
	}
	measured.summarize(p.rows, p.bars)
	return measured, nil
}

// keepLogs copies the logs of the world and removes the rest of it.
func keepLogs(dir, to string) error {
	return errors.Join(results.Copy(to, os.DirFS(filepath.Join(dir, "logs"))), os.RemoveAll(dir))
}

// settings lists the settings that differ from the defaults.
func settings(c rig.Config) string {
	all := append([]string{}, c.Values...)
	all = append(append(append(all, c.SidecarArgs...), c.NodeArgs...), c.ClusterArgs...)
	return strings.Join(all, " ")
}

// load returns the one-minute load average, or "" if it is unavailable.
func load() string {
	content, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return ""
	}
	first, _, _ := strings.Cut(string(content), " ")
	return first
}
