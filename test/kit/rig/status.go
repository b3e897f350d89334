package rig

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	// Plugin is the program of kubectl ha-sidecar.
	Plugin = "kubectl-ha_sidecar"
	// statusInterval is longer than pollInterval, because each try starts a process.
	statusInterval = 500 * time.Millisecond
)

// Screen is one run of the plugin's status.
type Screen struct {
	// Text is what it has printed, errors included.
	Text     string
	ExitCode int
}

// PluginCommand returns a run of the plugin as the cluster's administrator. On real nodes kubectl starts it.
func (r *Rig) PluginCommand(ctx context.Context, args ...string) (*exec.Cmd, error) {
	plugin, err := Program(Plugin)
	if err != nil {
		return nil, err
	}
	if !r.cfg.Real {
		return exec.CommandContext(ctx, plugin, slices.Concat(args, []string{"--kubeconfig=" + r.Cluster.Kubeconfig()})...), nil
	}

	cmd := r.Cluster.Command(ctx, append([]string{"kubectl", "ha-sidecar"}, args...)...)
	cmd.Env = append(cmd.Env, "PATH="+filepath.Dir(plugin)+":"+os.Getenv("PATH"))
	return cmd, nil
}

// StatusCommand is PluginCommand for status. On virtual nodes the leader may be a process without a pod, so there it
// gets the leader's address.
func (r *Rig) StatusCommand(ctx context.Context, args ...string) (*exec.Cmd, error) {
	if !r.cfg.Real {
		args = append([]string{"--address=" + r.statusAddress(ctx)}, args...)
	}
	return r.PluginCommand(ctx, append([]string{"status"}, args...)...)
}

// Status runs StatusCommand to its end.
func (r *Rig) Status(ctx context.Context, args ...string) (Screen, error) {
	cmd, err := r.StatusCommand(ctx, args...)
	if err != nil {
		return Screen{}, err
	}

	out, err := cmd.CombinedOutput()
	if err != nil && cmd.ProcessState.ExitCode() < 0 {
		return Screen{}, fmt.Errorf("running the plugin: %w", errors.Join(err, context.Cause(ctx)))
	}
	return Screen{string(out), cmd.ProcessState.ExitCode()}, nil
}

// statusAddress is the leader's endpoint or, without a leader, that of the newest replica.
func (r *Rig) statusAddress(ctx context.Context) string {
	if leader := r.Leader(); leader != nil {
		return leader.Endpoint
	}
	if len(r.Sidecars) > 0 {
		return r.Sidecars[len(r.Sidecars)-1].Endpoint
	}
	if leader, err := r.AwaitLeaderPod(ctx); err == nil {
		return r.Endpoint(leader)
	}
	return ""
}

// AwaitStatus runs status -o json until the condition is true of its output. That overrides any -o in args.
func (r *Rig) AwaitStatus(ctx context.Context, what string, condition func(status.Status) bool, args ...string) (s status.Status, err error) {
	var last Screen
	if err := wait.PollUntilContextCancel(ctx, statusInterval, true, func(ctx context.Context) (bool, error) {
		screen, err := r.Status(ctx, slices.Concat(args, []string{"-o", "json"})...)
		if err != nil {
			return false, err
		}
		last, s = screen, status.Status{}
		return json.Unmarshal([]byte(screen.Text), &s) == nil && condition(s), nil
	}); err != nil {
		return s, fmt.Errorf("waiting until status shows %s: %w; its last output: %s", what, err, last.Text)
	}
	return s, nil
}

// Findings lists what a status objects to, sorted: the codes of its problems, and FAILURE:REASON for the pods that
// are not protected. Two more are Observed, and NotSurveyed for an installation that has not counted the pods.
func Findings(s status.Status) []string {
	found := sets.New[string]()
	for _, in := range s.Instances {
		for _, p := range in.Problems {
			found.Insert(p.Code)
		}
		if in.SurveyedAt.IsZero() {
			found.Insert("NotSurveyed")
		}
	}
	for failure, coverage := range map[status.Failure]status.Coverage{status.LostPath: s.Protection.LostPath, status.DeadNode: s.Protection.DeadNode} {
		for reason := range coverage.Blocked {
			found.Insert(string(failure) + ":" + reason)
		}
		if coverage.Observed > 0 {
			found.Insert("Observed")
		}
	}
	return sets.List(found)
}

// AwaitFindings waits until status has exactly these Findings, and returns the screen that a person then gets.
func (r *Rig) AwaitFindings(ctx context.Context, findings []string, args ...string) (Screen, error) {
	want := slices.Sorted(slices.Values(findings))
	if _, err := r.AwaitStatus(ctx, fmt.Sprintf("the findings %q", want), func(s status.Status) bool { return slices.Equal(Findings(s), want) }, args...); err != nil {
		return Screen{}, err
	}
	return r.Status(ctx, args...)
}
