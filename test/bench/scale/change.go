package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
)

var transitionTime = regexp.MustCompile(`"lastTransitionTime":"[^"]*"`)

// keepOld is the transport of the hollow nodes, whose own reports would undo ageNodes.
type keepOld struct {
	http.RoundTripper
	readySince *atomic.Pointer[[]byte]
}

func (k keepOld) RoundTrip(req *http.Request) (*http.Response, error) {
	since := k.readySince.Load()
	if since != nil && req.Method == http.MethodPatch && strings.Contains(req.URL.Path, "/nodes/") {
		body, err := io.ReadAll(req.Body)
		if err != nil {
			return nil, err
		}
		body, req = transitionTime.ReplaceAll(body, *since), req.Clone(req.Context())
		req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	}
	return k.RoundTripper.RoundTrip(req)
}

// ageNodes dates the Ready condition of all nodes back by a day.
func (c *cluster) ageNodes(ctx context.Context, nodes int) error {
	since := fmt.Appendf(nil, `"lastTransitionTime":%q`, time.Now().Add(-24*time.Hour).UTC().Format(time.RFC3339))
	c.readySince.Store(&since)
	patch := fmt.Appendf(nil, `{"status":{"conditions":[{"type":"Ready",%s}]}}`, since)
	return world.Each(nodes, func(i int) error {
		_, err := c.Admin.CoreV1().Nodes().Patch(ctx, large.NodeName(i), types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
		return err
	})
}

// checkNodesAreOld fails if a node has undone ageNodes.
func (c *cluster) checkNodesAreOld(ctx context.Context) error {
	nodes, err := c.Admin.CoreV1().Nodes().List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return err
	}
	for _, node := range nodes.Items {
		for _, condition := range node.Status.Conditions {
			if condition.Type == v1.NodeReady && time.Since(condition.LastTransitionTime.Time) < 24*time.Hour {
				return fmt.Errorf("node %s is young again", node.Name)
			}
		}
	}
	return nil
}

var oneOptedOut = regexp.MustCompile(`(?m)^ha_sidecar_unprotected_pods\{failure="DeadNode",reason="OptedOut"\} 1$`)

// measureChange opts a pod out and in again, and returns the longer of the times until the gauges show that.
func (c *cluster) measureChange(ctx context.Context, p *running) (seconds float64, _ error) {
	for _, scope := range []string{"disabled", "enabled"} {
		patch, began := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, volume.ScopeKey, scope), time.Now()
		if _, err := c.Admin.CoreV1().Pods(metav1.NamespaceDefault).Patch(ctx, large.NodeName(0)+"-0", types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return 0, err
		}
		if err := wait.PollUntilContextTimeout(ctx, time.Second, world.AwaitTimeout, false, func(ctx context.Context) (bool, error) {
			var metrics strings.Builder
			err := world.Get(ctx, p.url+"/metrics", &metrics)
			return oneOptedOut.MatchString(metrics.String()) == (scope == "disabled"), err
		}); err != nil {
			return 0, fmt.Errorf("waiting until the forecast shows %s=%s: %w", volume.ScopeKey, scope, err)
		}
		seconds = max(seconds, time.Since(began).Seconds())
	}
	fmt.Printf("  a change shows in the forecast after %.0f s\n", seconds)
	return seconds, nil
}
