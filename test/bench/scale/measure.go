package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/bench/audit"
	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/stats"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/usage"
)

// Result is what was measured in one cluster.
type Result struct {
	Nodes     int `json:"nodes"`
	Snapshots int `json:"snapshots"`
	// Costs has ha-sidecar's first.
	Costs []Cost `json:"costs"`
	// Floor is the cost of a bare informer of the Leases.
	Floor Cost `json:"floor"`
	// Old and OldFloor are the same two, once the nodes have been Ready for a day.
	Old      Cost `json:"old"`
	OldFloor Cost `json:"oldFloor"`
	// ChangeShows is the time from a pod's opt-out until the gauges count it as unprotected.
	ChangeShows float64 `json:"changeShowsAfterSeconds"`
	// Before is the cost of the build that --before names.
	Before *Cost `json:"before,omitempty"`
	// Cluster is the cost of ha-sidecar cluster, if the same number of volumes is of three drivers.
	Cluster *Cost `json:"cluster,omitempty"`
	// Survey and Status are the sidecar's.
	Survey Survey   `json:"survey,omitzero"`
	Status []Answer `json:"status,omitempty"`
	// Decisions are from a node's Ready condition Unknown to ha-sidecar's request to hold it.
	Decisions []float64 `json:"decisionMilliseconds"`
}

// Cost is what a program uses at rest.
type Cost struct {
	Program string `json:"program"`
	usage.Memory
	// The means over the time of rest do not depend on when garbage was last collected.
	MeanAnonymous float64 `json:"meanAnonymousMiB"`
	MeanResident  float64 `json:"meanResidentMiB"`
	CPU           float64 `json:"percentOfACore"`
	Requests      float64 `json:"requestsPerSecond"`
	Warm          float64 `json:"warmAfterSeconds"`
	// Surveys is how many of them CPU includes. The first is over before the rest begins.
	Surveys int `json:"surveysAtRest"`
}

const (
	// startUp is for what the programs do once with each object after their caches are warm.
	startUp = 30 * time.Second
	// givenUpAfter is above ha-sidecar's --lease-grace, as kube-controller-manager's 50 s are.
	givenUpAfter = 30 * time.Second
	// clusterFactor bounds the cost of ha-sidecar cluster with three drivers by that of a sidecar with one.
	clusterFactor = 1.2
	// upstreamFactor is how many times ha-sidecar's memory the upstream sidecars must need together.
	upstreamFactor = 3
)

func (r *Result) measure(ctx context.Context, c *cluster, o options) error {
	sidecar, err := c.run(ctx, ours)
	if err != nil {
		return err
	}
	if r.Nodes > fewNodes {
		if err := r.measureRest(ctx, c, sidecar, o); err != nil {
			return err
		}
		if sidecar, err = r.measureOld(ctx, c, sidecar, o); err != nil {
			return err
		}
		if r.ChangeShows, err = c.measureChange(ctx, sidecar); err != nil || o.restOnly {
			return err
		}
		if r.Survey, err = c.measureSurvey(ctx, sidecar); err != nil {
			return err
		}
		if r.Status, err = c.measureStatus(ctx, sidecar); err != nil {
			return err
		}
	}
	for i := range o.failures {
		took, err := c.failNode(ctx, i+1)
		if err != nil {
			return err
		}
		r.Decisions = append(r.Decisions, took.Seconds()*1000)
		fmt.Printf("  a node fails: decided after %d ms; load of the machine %s\n", took.Milliseconds(), usage.Load())
	}
	return nil
}

func (r *Result) measureRest(ctx context.Context, c *cluster, sidecar *running, o options) (err error) {
	var peers []program
	if o.upstream {
		peers = slices.Clone(upstream)
	}
	if o.before != "" {
		peers = append(peers, otherBuild(o.before))
	}
	floor, err := floorProgram()
	if err != nil {
		return err
	}
	if r.Costs, err = c.compare(ctx, sidecar, append(peers, floor), o.rest); err != nil {
		return err
	}
	r.Costs, r.Floor = r.Costs[:len(r.Costs)-1], r.Costs[len(r.Costs)-1]
	if last := len(r.Costs) - 1; o.before != "" {
		r.Costs, r.Before = r.Costs[:last], &r.Costs[last]
	}
	return nil
}

// measureOld replaces the sidecar, which would otherwise spend its rest on new forecasts for all the changed nodes.
func (r *Result) measureOld(ctx context.Context, c *cluster, young *running, o options) (*running, error) {
	young.Kill()
	floor, errFloor := floorProgram()
	if err := errors.Join(errFloor, c.ageNodes(ctx, r.Nodes)); err != nil {
		return nil, err
	}
	sidecar, err := c.run(ctx, ours)
	if err != nil {
		return nil, err
	}
	fmt.Println("  with nodes that have been Ready for a day")
	costs, err := c.compare(ctx, sidecar, []program{floor}, o.rest)
	if err != nil {
		return nil, err
	}
	r.Old, r.OldFloor = costs[0], costs[1]
	return sidecar, c.checkNodesAreOld(ctx)
}

// awaitRest waits until an ha-sidecar leads, and has done what it does once.
func (c *cluster) awaitRest(ctx context.Context, p *running) error {
	if p.command == "" {
		if err := awaitFeatures(ctx, p); err != nil {
			return err
		}
	}
	return world.Await(ctx, p.title+" has surveyed the pods", func() (bool, error) { return c.surveys(p) > 0, p.Err() })
}

// awaitFeatures waits for what readiness leaves out. With a controller switched off, the rest would be too cheap.
func awaitFeatures(ctx context.Context, p *running) error {
	return world.Await(ctx, p.title+" expands volumes and takes snapshots", func() (bool, error) {
		var metrics strings.Builder
		err := world.Get(ctx, p.url+"/metrics", &metrics)
		return len(featureOn.FindAllString(metrics.String(), -1)) == 2, err
	})
}

var featureOn = regexp.MustCompile(`(?m)^ha_sidecar_feature_available\{.*feature="(expansion|snapshots)".*\} 1$`)

// measureAllDrivers measures ha-sidecar cluster, with a power device for each node that always reads on.
func (r *Result) measureAllDrivers(ctx context.Context, c *cluster, o options) error {
	// The sidecar that has populated the first node would keep its driver for some minutes.
	if err := c.Admin.CoordinationV1().Leases(metav1.NamespaceSystem).Delete(ctx, leader.SanitizeName("ha-sidecar-"+large.Driver), metav1.DeleteOptions{}); err != nil {
		return err
	}
	// No device here could pass power test, since none switches anything.
	devices := []byte("requireProof: false\ndevices:\n")
	for i := range r.Nodes {
		devices = fmt.Appendf(devices, "- {node: %[1]s, agent: /bin/true, parameters: {plug: %[1]s}}\n", large.NodeName(i))
	}
	if err := os.WriteFile(c.Path("power.yaml"), devices, 0o600); err != nil {
		return err
	}
	withPower := allDrivers
	withPower.flags = append(slices.Clone(withPower.flags), "--power-config="+c.Path("power.yaml"))
	p, err := c.run(ctx, withPower)
	if err != nil {
		return err
	}
	// All devices are asked at the start, and then hourly. With a driver or a device left out, the rest would be too cheap.
	if err := world.Await(ctx, p.title+" has all drivers and power devices", func() (bool, error) {
		logged, err := os.ReadFile(c.Path("logs", p.name+".log"))
		covered := bytes.Count(logged, []byte("watches the volumes of this driver"))
		return covered == len(large.Drivers) && bytes.Contains(logged, []byte(`"refused":0`)), errors.Join(err, p.Err())
	}); err != nil {
		return err
	}
	costs, err := c.compare(ctx, p, nil, o.rest)
	if err == nil {
		r.Cluster = &costs[0]
	}
	return err
}

// compare starts the peers one after the other, and measures all in the same time.
// Their Leases are in another namespace, so that all lead.
func (c *cluster) compare(ctx context.Context, first *running, peers []program, rest time.Duration) ([]Cost, error) {
	programs := []*running{first}
	for _, peer := range peers {
		p, err := c.run(ctx, peer)
		if err != nil {
			return nil, err
		}
		defer p.Kill()
		programs = append(programs, p)
	}
	builds := slices.DeleteFunc(slices.Clone(programs), func(p *running) bool { return !p.isHASidecar() })
	if err := world.Each(len(builds), func(i int) error { return c.awaitRest(ctx, builds[i]) }); err != nil {
		return nil, err
	}
	if err := world.Pause(ctx, startUp); err != nil {
		return nil, err
	}
	costs := make([]Cost, len(programs))
	if err := world.Each(len(programs), func(i int) (err error) {
		costs[i], err = c.costOf(ctx, programs[i], rest)
		return err
	}); err != nil {
		return nil, err
	}
	fmt.Printf("  %-22s %13s %9s %15s %14s %12s %11s %14s\n", "", "anonymous MiB", "peak MiB", "mean anonymous", "mean resident", "% of a core", "requests/s", "warm after, s")
	for _, c := range costs {
		fmt.Printf("  %-22s %13.0f %9.0f %15.0f %14.0f %12.2f %11.2f %14.1f\n", c.Program, c.Anonymous, c.Peak, c.MeanAnonymous, c.MeanResident, c.CPU, c.Requests, c.Warm)
	}
	for i, p := range programs {
		if p.isHASidecar() {
			fmt.Printf("  surveys of %s in those %v: %d\n", p.title, rest, costs[i].Surveys)
		}
	}
	fmt.Printf("  load of the machine %s\n", usage.Load())
	return costs, world.Each(len(builds), func(i int) error {
		return errors.Join(c.profile(ctx, builds[i], "profile?seconds=15"), c.profile(ctx, builds[i], "heap"))
	})
}

// costOf measures a program while it rests.
func (c *cluster) costOf(ctx context.Context, p *running, rest time.Duration) (Cost, error) {
	const samples = 60
	cost, began := Cost{Program: p.title, Warm: p.warmAfter.Seconds()}, time.Now()
	surveys := c.surveys(p)
	before, errBefore := usage.ReadSeconds(p.Pid())
	for range samples {
		errPause := world.Pause(ctx, rest/samples)
		memory, errMemory := usage.ReadMemory(p.Pid())
		resident, errResident := readResident(p.Pid())
		if err := errors.Join(errPause, errMemory, errResident, p.Err()); err != nil {
			return cost, err
		}
		cost.Memory = memory
		cost.MeanAnonymous += memory.Anonymous / samples
		cost.MeanResident += resident / samples
	}
	after, errAfter := usage.ReadSeconds(p.Pid())
	seconds := time.Since(began).Seconds()
	cost.Surveys = c.surveys(p) - surveys
	requests, errRequests := c.requests(p.name, began)
	cost.CPU, cost.Requests = 100*(after-before)/seconds, float64(len(requests))/seconds
	return cost, errors.Join(errBefore, errAfter, errRequests)
}

// readResident returns all resident memory of a process in MiB, with the pages of its program.
func readResident(pid int) (float64, error) {
	statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		return 0, err
	}
	var size, pages int
	_, err = fmt.Sscan(string(statm), &size, &pages)
	return float64(pages*os.Getpagesize()) / (1 << 20), err
}

// requests reads all requests of a program since then from the audit log, also those for Leases.
func (c *cluster) requests(program string, since time.Time) (requests []audit.Request, _ error) {
	log, err := os.ReadFile(c.Path("audit.log"))
	agent := []byte(`"userAgent":"` + program + "/")
	for line := range bytes.Lines(log) {
		var q audit.Request
		// The last line may be incomplete.
		if bytes.Contains(line, agent) && json.Unmarshal(line, &q) == nil && q.Received.After(since) {
			requests = append(requests, q)
		}
	}
	return requests, err
}

// profile saves a profile beside the logs.
func (c *cluster) profile(ctx context.Context, p *running, query string) error {
	name, _, _ := strings.Cut(query, "?")
	file, err := os.Create(c.Path("logs", p.name+"-"+name+".pprof"))
	if err != nil {
		return err
	}
	return errors.Join(world.Get(ctx, p.url+"/debug/pprof/"+query, file), file.Close())
}

// failNode powers a node off, and reports it in place of kube-controller-manager.
func (c *cluster) failNode(ctx context.Context, i int) (decidedAfter time.Duration, _ error) {
	c.PowerOff(i)
	if err := world.Pause(ctx, givenUpAfter); err != nil {
		return 0, err
	}
	nodes, reported := c.Admin.CoreV1().Nodes(), time.Now()
	unknown := []byte(`{"status":{"conditions":[{"type":"Ready","status":"Unknown","reason":"NodeStatusUnknown"}]}}`)
	if _, err := nodes.Patch(ctx, large.NodeName(i), types.StrategicMergePatchType, unknown, metav1.PatchOptions{}, "status"); err != nil {
		return 0, fmt.Errorf("reporting %s as Unknown: %w", large.NodeName(i), err)
	}
	err := world.Await(ctx, large.NodeName(i)+" is held", func() (bool, error) {
		node, err := nodes.Get(ctx, large.NodeName(i), metav1.GetOptions{})
		if err != nil || !slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == volume.HoldKey(large.Driver) }) {
			return false, err
		}
		requests, err := c.requests(ours.name, reported)
		for _, q := range requests {
			isWrite := rig.Request{Verb: q.Verb, URI: q.URI}.IsWrite()
			if isWrite && q.ObjectRef != nil && q.ObjectRef.Resource == "nodes" && q.ObjectRef.Name == node.Name {
				decidedAfter = q.Received.Sub(reported)
				return true, nil
			}
		}
		return false, err
	})
	return decidedAfter, err
}

// bars judges the large clusters. If nodes have failed, the first result is of the small one.
func bars(results []*Result) (bars []report.Bar) {
	for _, r := range results {
		if len(r.Costs) == 0 {
			continue
		}
		size, others := fmt.Sprintf("%d nodes: ", r.Nodes), 0.0
		for _, c := range r.Costs[1:] {
			others += c.MeanAnonymous
		}
		sidecar := r.Costs[0]
		if len(r.Costs) > 1 {
			bars = append(bars, report.AtLeast(size+"mean anonymous memory of the four others, times ha-sidecar's", others/sidecar.MeanAnonymous, upstreamFactor))
		}
		bars = append(bars, report.AtMost(size+"CPU at rest, times that of a bare Lease informer", sidecar.CPU/r.Floor.CPU, floorFactor),
			report.AtMost(size+"the same with old nodes", r.Old.CPU/r.OldFloor.CPU, floorFactor),
			report.AtMost(size+"until a change shows in the forecast, s", r.ChangeShows, 60))
		if len(r.Status) > 0 {
			bars = append(bars, r.statusBars(size)...)
		}
		if c := r.Cluster; c != nil {
			bars = append(bars,
				report.AtMost(size+"mean anonymous memory of cluster, times the sidecar's", c.MeanAnonymous/sidecar.MeanAnonymous, clusterFactor),
				report.AtMost(size+"mean resident memory of cluster, times the sidecar's", c.MeanResident/sidecar.MeanResident, clusterFactor),
				report.AtMost(size+"CPU of cluster, times the sidecar's", c.CPU/sidecar.CPU, clusterFactor))
		}
		if len(r.Decisions) > 0 {
			later := stats.SpreadOf(r.Decisions).Median - stats.SpreadOf(results[0].Decisions).Median
			bars = append(bars, report.AtMost(fmt.Sprintf("%smedian decision, ms later than among %d", size, fewNodes), later, 100))
		}
	}
	return bars
}
