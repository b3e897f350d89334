package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// bound is how long the whole demonstration may take.
const bound = 15 * time.Minute

// errInterrupted replaces the error of whichever step a signal has cut short.
var errInterrupted = errors.New("interrupted")

// These flags shorten the scenarios three-faults and any-driver.
var (
	values = []string{
		"failover.mode=enforce", "failover.fence=detach", "failover.evictDeadline=10s", "failover.evictGraceMax=5s",
		"failover.holdOff=1s", "failover.reconnectTimeout=2s", "health.confirmAfter=2s", "nodeMonitor.interval=1s",
	}
	sidecarArgs = []string{"--suspect-for=5s", "--lease-grace=5s"}
	nodeArgs    = []string{"--lease-renew-interval=2s"}
	clusterArgs = []string{"kube-controller-manager=--node-monitor-grace-period=10s"}
)

// Result is demo-out/timeline.json.
type Result struct {
	Started time.Time `json:"started"`
	Scenes  []*Scene  `json:"scenes"`
	// Bystanders are the pods that did not move, with their events.
	Bystanders []Bystander `json:"bystanders"`
	// Lines are in the database's file. On real nodes it has Commits instead.
	Lines   int `json:"lines"`
	Commits int `json:"commits,omitempty"`
	// Provisioned is the time in seconds until each claim was bound.
	Provisioned map[string]float64 `json:"provisionedSeconds"`
	// Removed is the time in seconds from deleting the database and its claim until the volume was gone.
	// It is unset with --keep.
	Removed float64 `json:"removedSeconds,omitempty"`
	// Requests is how many requests each pod of the chart made to the API server.
	Requests map[string]int `json:"requests"`
	OK       bool           `json:"ok"`
	Error    string         `json:"error,omitempty"`
}

func run(ctx context.Context, out, scenario string, keep bool) (err error) {
	cfg, play, err := choose(scenario)
	if err != nil {
		return err
	}
	if out, err = makeResultsDir(out); err != nil {
		return err
	}
	dir, err := makeClusterDir()
	if err != nil {
		return err
	}

	result := &Result{Started: time.Now()}
	if scenario != "" {
		cfg = withoutFenceTests(cfg, "This scenario runs no test of its fence")
	}
	cfg.Dir = dir
	cfg.AuditLog = filepath.Join(dir, "audit.log")
	// The default scene fits one screen, so it prints nothing about the start and the audit log.
	verbose := scenario != ""
	if verbose {
		cfg.Log = progress{}
	}
	starting, cancel := context.WithTimeoutCause(ctx, bound, fmt.Errorf("the start took longer than %v", bound))
	defer cancel()
	world, err := rig.Start(starting, cfg)
	if err != nil && ctx.Err() != nil {
		return errors.Join(errInterrupted, os.RemoveAll(dir))
	}
	if err != nil {
		return fmt.Errorf("%w; the logs are in %s", err, filepath.Join(dir, "logs"))
	}
	if verbose {
		showPods(world)
	}

	printHints, err := play(ctx, world, keep, result)
	if err != nil && ctx.Err() != nil {
		err = errInterrupted
	}
	if err == nil {
		result.Requests, err = checkAudit(world, cfg, verbose)
	}
	if keep && err == nil {
		printHints()
		<-ctx.Done()
	}

	err = errors.Join(err, world.Stop())
	result.OK = err == nil
	if err != nil {
		result.Error = err.Error()
	}
	if err := errors.Join(err, save(out, dir, result)); err != nil {
		return err
	}
	if verbose {
		fmt.Printf("\nAll checks passed. The timeline is in %s.\n", filepath.Join(out, "timeline.json"))
	}
	return nil
}

// withoutFenceTests turns requireProof off, and says why. The demo shows no pass that it has not earned.
func withoutFenceTests(cfg rig.Config, why string) rig.Config {
	fmt.Printf("%s, so requireProof is off. That is unsafe in a real cluster.\n", why)
	cfg.AcceptUntested = true
	return cfg
}

// script plays a scenario. It returns a function that prints what to try on the cluster afterwards.
type script func(ctx context.Context, world *rig.Rig, keep bool, result *Result) (printHints func(), err error)

// choose returns a scenario's configuration and script.
func choose(scenario string) (rig.Config, script, error) {
	switch scenario {
	case "":
		return twoPodsWorld(rig.CanMount()), playTwoPods, nil
	case "three-faults":
		explain()
		return rig.Config{
			Installed: true, Nodes: 3, Replicas: 2, Values: append(rig.ReplicasAvoid(firstNode), values...),
			SidecarArgs: sidecarArgs, NodeArgs: nodeArgs, ClusterArgs: clusterArgs,
			// Like most drivers and clusters, these report no volume health.
			FeatureGates: "CSIVolumeHealth=false",
		}, play, nil
	case "node-down":
		return nodeWorld(), playNode(nodectl.PowerOff), nil
	case "partition":
		return nodeWorld(), playNode(nodectl.Partition), nil
	case "any-driver":
		return anyDriverWorld(), playAnyDriver, nil
	case "pulled-cord":
		return pulledCordWorld(), playPulledCord, nil
	case "real":
		return realWorld(), playReal, nil
	default:
		return rig.Config{}, nil, fmt.Errorf("there is no scenario %q: use three-faults, node-down, partition, any-driver or pulled-cord, or none", scenario)
	}
}

// play runs the scenes and checks the file. It then removes the database, unless --keep is set.
func play(ctx context.Context, world *rig.Rig, keep bool, result *Result) (func(), error) {
	ctx, cancel := context.WithTimeoutCause(ctx, bound, fmt.Errorf("the demonstration took longer than %v", bound))
	defer cancel()
	actors, err := startWorkloads(ctx, world)
	if err != nil {
		return nil, err
	}
	result.Provisioned = actors.took
	show := func(scene func(context.Context, *workloads) (*Scene, error)) error {
		s, err := scene(ctx, actors)
		if s != nil {
			result.Scenes = append(result.Scenes, s)
		}
		return err
	}
	if err := show(graceful); err != nil {
		return nil, err
	}
	if result.Bystanders, err = actors.checkBystanders(ctx); err != nil {
		return nil, err
	}
	if err := actors.heal(ctx); err != nil {
		return nil, err
	}
	if err := show(fenced); err != nil {
		return nil, err
	}
	if err := show(poweredOff); err != nil {
		return nil, err
	}
	lines, err := actors.checkFile()
	if err != nil {
		return nil, err
	}
	result.Lines = len(lines)
	fmt.Printf("\nThe database's file: %d lines, by the first pod and the %d that took its place, one after the other.\n"+
		"No line that was synced is lost, none is doubled, no two pods wrote at once.\n", len(lines), len(actors.uids)-1)
	if !keep {
		result.Removed, err = actors.remove(ctx)
	}
	return actors.hints(ctx, actors.lostPathHint()), err
}
