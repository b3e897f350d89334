package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/bench/audit"
	"github.com/ha-sidecar/ha-sidecar/test/bench/report"
	"github.com/ha-sidecar/ha-sidecar/test/bench/stats"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/usage"
)

// Result is what was measured in one cluster.
type Result struct {
	Nodes int `json:"nodes"`
	// Costs has ha-sidecar's first.
	Costs []Cost `json:"costs"`
	// Decisions are from a node's Ready condition Unknown to ha-sidecar's request to hold it.
	Decisions []float64 `json:"decisionMilliseconds"`
}

// Cost is what a program uses at rest.
type Cost struct {
	Program string `json:"program"`
	usage.Memory
	CPU      float64 `json:"percentOfACore"`
	Requests float64 `json:"requestsPerSecond"`
	Warm     float64 `json:"warmAfterSeconds"`
}

const (
	// startUp is for what the programs do once with each object after their caches are warm.
	startUp = 30 * time.Second
	// givenUpAfter is above ha-sidecar's --lease-grace, as kube-controller-manager's 50 s are.
	givenUpAfter = 30 * time.Second
)

func (r *Result) measure(ctx context.Context, c *cluster, o options) error {
	began, renewEvery := time.Now(), time.Duration(max(10, r.Nodes/o.renewals))*time.Second
	if err := c.start(ctx, r.Nodes, renewEvery); err != nil {
		return err
	}
	fmt.Printf("  all nodes run after %.0f s, and renew their Leases every %v\n", time.Since(began).Seconds(), renewEvery)
	sidecar, err := c.run(ctx, ours)
	if err != nil {
		return err
	}
	if r.Nodes > fewNodes {
		if r.Costs, err = c.compare(ctx, sidecar, o.rest); err != nil {
			return err
		}
		fmt.Printf("  %-26s %13s %9s %12s %11s %14s\n", "", "anonymous MiB", "peak MiB", "% of a core", "requests/s", "warm after, s")
		for _, c := range r.Costs {
			fmt.Printf("  %-26s %13.0f %9.0f %12.2f %11.2f %14.1f\n", c.Program, c.Anonymous, c.Peak, c.CPU, c.Requests, c.Warm)
		}
		if err := errors.Join(c.profile(ctx, sidecar, "profile?seconds=15"), c.profile(ctx, sidecar, "heap")); err != nil {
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

// compare starts the other programs one after the other, and measures all in the same time.
// Their Leases are in another namespace, so that all lead.
func (c *cluster) compare(ctx context.Context, sidecar *running, rest time.Duration) ([]Cost, error) {
	programs := []*running{sidecar}
	for _, peer := range []program{provisioner, attacher} {
		p, err := c.run(ctx, peer)
		if err != nil {
			return nil, err
		}
		defer p.Kill()
		programs = append(programs, p)
	}
	if err := world.Pause(ctx, startUp); err != nil {
		return nil, err
	}
	costs := make([]Cost, len(programs))
	return costs, world.Each(len(programs), func(i int) error {
		p, began := programs[i], time.Now()
		before, errBefore := usage.ReadSeconds(p.Pid())
		errPause := world.Pause(ctx, rest)
		after, errAfter := usage.ReadSeconds(p.Pid())
		memory, errMemory := usage.ReadMemory(p.Pid())
		requests, errRequests := c.requests(p.name, began)
		costs[i] = Cost{p.title, memory, 100 * (after - before) / rest.Seconds(), float64(len(requests)) / rest.Seconds(), p.warmAfter.Seconds()}
		return errors.Join(errBefore, errPause, errAfter, errMemory, errRequests, p.Err())
	})
}

// requests reads all requests of a program since then from the audit log, also those for Leases.
func (c *cluster) requests(program string, since time.Time) (requests []audit.Request, _ error) {
	log, err := os.ReadFile(c.path("audit.log"))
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
	file, err := os.Create(c.path("logs", name+".pprof"))
	if err != nil {
		return err
	}
	return errors.Join(world.Get(ctx, p.url+"/debug/pprof/"+query, file), file.Close())
}

// failNode powers a node off, and reports it in place of kube-controller-manager.
func (c *cluster) failNode(ctx context.Context, i int) (decidedAfter time.Duration, _ error) {
	c.powerOff[i]()
	if err := world.Pause(ctx, givenUpAfter); err != nil {
		return 0, err
	}
	nodes, reported := c.admin.CoreV1().Nodes(), time.Now()
	unknown := []byte(`{"status":{"conditions":[{"type":"Ready","status":"Unknown","reason":"NodeStatusUnknown"}]}}`)
	if _, err := nodes.Patch(ctx, nodeName(i), types.StrategicMergePatchType, unknown, metav1.PatchOptions{}, "status"); err != nil {
		return 0, fmt.Errorf("reporting %s as Unknown: %w", nodeName(i), err)
	}
	err := await(ctx, nodeName(i)+" is held", func() (bool, error) {
		node, err := nodes.Get(ctx, nodeName(i), metav1.GetOptions{})
		if err != nil || !slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == volume.HoldKey(driverName) }) {
			return false, err
		}
		requests, err := c.requests(ours.name, reported)
		for _, q := range requests {
			if q.Verb != "get" && q.ObjectRef != nil && q.ObjectRef.Resource == "nodes" && q.ObjectRef.Name == node.Name {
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
			others += c.Anonymous
		}
		bars = append(bars,
			report.AtLeast(size+"anonymous memory of the two others, times ha-sidecar's", others/r.Costs[0].Anonymous, 1),
			report.AtMost(size+"CPU at rest, percent of a core", r.Costs[0].CPU, 2))
		if len(r.Decisions) > 0 {
			later := stats.SpreadOf(r.Decisions).Median - stats.SpreadOf(results[0].Decisions).Median
			bars = append(bars, report.AtMost(fmt.Sprintf("%smedian decision, ms later than among %d", size, fewNodes), later, 100))
		}
	}
	return bars
}
