//go:build integration

package binary

import (
	"encoding/json"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/failover"
	attacher "github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

func TestStandbyIsReady(t *testing.T) {
	r, ctx := sharedRig(t), bounded(t)
	leader, standby := pair(ctx, t, r)
	for _, s := range []*rig.Sidecar{leader, standby} {
		for _, path := range []string{"/healthz", "/healthz/leader-election", "/livez", "/readyz"} {
			if err := s.Get(path); err != nil {
				t.Error(err)
			}
		}
	}
	body, err := standby.Body("/debug/leader")
	if err != nil || !strings.Contains(body, "waits: lease csi-sim/ha-sidecar-sim-csi-ha-sidecar-io is held by ") {
		t.Errorf("the standby reports %q, %v; want what it waits for", body, err)
	}
}

func TestMetrics(t *testing.T) {
	r, ctx := sharedRig(t), bounded(t)
	leader, _ := pair(ctx, t, r)
	body, err := leader.Body("/metrics")
	must(t, err)
	for _, want := range []string{
		`csi_sidecar_operations_seconds_count{driver_name="sim.csi.ha-sidecar.io"`, "ha_sidecar_build_info{", "ha_sidecar_volumes{",
		"ha_sidecar_attach_lane_depth{", "ha_sidecar_failover_breaker_open", "leader_election_master_status{", "rest_client_requests_total{",
	} {
		if !strings.Contains(body, "\n"+want) {
			t.Errorf("/metrics lacks %s", want)
		}
	}
}

// While its driver restarts, a replica is not ready, but stays alive.
func TestDriverGone(t *testing.T) {
	r, ctx := sharedRig(t), bounded(t)
	leader, standby := pair(ctx, t, r)
	must(t, r.Driver.DropSocket(ctx, 3*time.Second))
	for _, s := range []*rig.Sidecar{leader, standby} {
		await(ctx, t, r, "a replica reports that the driver is gone", func() bool {
			err := s.Get("/readyz")
			return err != nil && strings.Contains(err.Error(), "503") && strings.Contains(err.Error(), "[-]driver")
		})
		if err := s.Get("/healthz"); err != nil {
			t.Errorf("not alive without the driver: %v", err)
		}
	}
	for _, s := range []*rig.Sidecar{leader, standby} {
		await(ctx, t, r, "a replica is ready again", func() bool { return s.Get("/readyz") == nil })
		if s.Err() != nil {
			t.Error(s.Err())
		}
	}
	if r.Leader() != leader {
		t.Error("the leader has changed although only the driver was gone")
	}
}

func freeEndpoint(t *testing.T) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

func TestDriverUnderAnotherName(t *testing.T) {
	r, ctx := sharedRig(t), bounded(t)
	driver := csiclienttest.Start(t)
	path, err := rig.Program("ha-sidecar")
	must(t, err)
	endpoint := freeEndpoint(t)
	p, err := process.Start(process.Config{Path: path, Args: []string{
		"--csi-address=" + driver.Path, "--kubeconfig=" + r.Cluster.Kubeconfig(), "--leader-election-namespace=" + rig.SidecarNamespace,
		"--http-endpoint=" + endpoint,
	}})
	must(t, err)
	s := &rig.Sidecar{Process: p, Endpoint: endpoint}
	t.Cleanup(func() {
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	})
	ready := func() bool { return s.Get("/readyz") == nil }
	await(ctx, t, r, "ha-sidecar is ready", ready)
	restart := func(name string) {
		driver.Stop()
		driver.SetName(name)
		driver.Start()
	}
	restart("other.csi.example.com")
	await(ctx, t, r, "the other name is reported", func() bool {
		err := s.Get("/readyz")
		return err != nil && strings.Contains(err.Error(), "changed its name from "+csiclienttest.Name+" to other.csi.example.com")
	})
	restart(csiclienttest.Name)
	await(ctx, t, r, "ha-sidecar is ready again", ready)
	if s.Err() != nil {
		t.Error(s.Err())
	}
}

// page fetches a debug page.
func page[T any](t *testing.T, s *rig.Sidecar, path string) (leads bool, content T) {
	t.Helper()
	body, err := s.Body(path)
	must(t, err)
	var p struct {
		Leads   bool `json:"leads"`
		Content T    `json:"content"`
	}
	if err := json.Unmarshal([]byte(body), &p); err != nil {
		t.Fatalf("%s: %v: %s", path, err, body)
	}
	return p.Leads, p.Content
}

func TestDebugPages(t *testing.T) {
	r, ctx := sharedRig(t), bounded(t)
	leader, standby := pair(ctx, t, r)
	pv, err := r.NewVolume(ctx, "debugged")
	must(t, err)
	attach(ctx, t, r, "debugged")
	handle := pv.Spec.CSI.VolumeHandle
	await(ctx, t, r, "the page shows the attached volume", func() bool {
		leads, volumes := page[[]attacher.VolumeStatus](t, leader, "/debug/attach")
		return leads && slices.ContainsFunc(volumes, func(v attacher.VolumeStatus) bool {
			return string(v.Handle) == handle && v.Holds && len(v.Nodes) == 1 && v.Nodes[0].Node == "node-1" && v.Nodes[0].State == attacher.Attached
		})
	})
	condition := simctl.Condition{Kind: state.Inaccessible, Reason: "CableCut"}
	must(t, r.Driver.SetHealth(ctx, handle, "", condition))
	await(ctx, t, r, "the page shows the volume's health", func() bool {
		_, volumes := page[[]struct {
			Volume     string             `json:"volume"`
			State      volume.State       `json:"state"`
			Source     volume.Source      `json:"source"`
			Conditions []volume.Condition `json:"conditions"`
		}](t, leader, "/debug/health")
		return len(volumes) == 1 && volumes[0].Volume == handle && volumes[0].State == volume.StateInaccessible &&
			volumes[0].Source == volume.SourceController && volumes[0].Conditions[0].Reason == "CableCut"
	})
	must(t, r.Driver.SetHealth(ctx, handle, ""))
	if leads, _ := page[[]attacher.VolumeStatus](t, standby, "/debug/attach"); leads {
		t.Error("the standby reports that it leads")
	}
	if leads, decision := page[failover.DebugPage](t, leader, "/debug/failover"); !leads || decision.Brake.Nodes != 1 {
		t.Errorf("leads %v, decision %+v; want the leader's, with one node that has the driver", leads, decision)
	}
	page[[]failover.Explanation](t, leader, "/debug/failover?pod=default/none")
}
