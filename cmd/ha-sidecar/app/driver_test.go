package app

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/addonsserver"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

// acknowledges every fence.
type acknowledges struct{}

func (acknowledges) Fence(context.Context, addonsserver.Request) error { return nil }

func (acknowledges) Unfence(context.Context, addonsserver.Request) error { return nil }

func (acknowledges) Fenced(context.Context, addonsserver.Request) ([]string, error) { return nil, nil }

// W5: no mutating call reaches the driver once the lease has expired.
func TestGuardedDriver(t *testing.T) {
	driver := csiclienttest.New(t)
	driver.SetCapabilities(csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME)
	driver.ServeFence(acknowledges{})
	driver.Start()
	done := func(_ context.Context, req any) (any, error) {
		switch req.(type) {
		case *csi.ControllerPublishVolumeRequest:
			return &csi.ControllerPublishVolumeResponse{}, nil
		case *csi.ControllerUnpublishVolumeRequest:
			return &csi.ControllerUnpublishVolumeResponse{}, nil
		case *csi.CreateVolumeRequest:
			return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: "v"}}, nil
		default:
			return &csi.DeleteVolumeResponse{}, nil
		}
	}
	for _, method := range []string{"ControllerPublishVolume", "ControllerUnpublishVolume", "CreateVolume", "DeleteVolume"} {
		driver.Handle(method, done)
	}
	for _, c := range []struct {
		leads leads
		want  int
	}{{false, 0}, {true, 1}} {
		g := connectedProcess(t, driver, c.leads).driver
		_, publish := g.ControllerPublish(t.Context(), &csi.ControllerPublishVolumeRequest{VolumeId: "v", NodeId: "n", VolumeCapability: &csi.VolumeCapability{}})
		_, unpublish := g.ControllerUnpublish(t.Context(), &csi.ControllerUnpublishVolumeRequest{VolumeId: "v", NodeId: "n"})
		_, create := g.CreateVolume(t.Context(), &csi.CreateVolumeRequest{Name: "v", VolumeCapabilities: []*csi.VolumeCapability{{}}})
		_, remove := g.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: "v"})
		for method, err := range map[string]error{
			"FenceClusterNetwork": g.FenceNetwork(t.Context(), []string{"10.0.0.1/32"}, nil, nil), "UnfenceClusterNetwork": g.UnfenceNetwork(t.Context(), []string{"10.0.0.1/32"}, nil, nil),
			"ControllerPublishVolume": publish, "ControllerUnpublishVolume": unpublish, "CreateVolume": create, "DeleteVolume": remove,
		} {
			if n := len(driver.Requests(method)); n != c.want {
				t.Errorf("leads=%v: %d calls of %s, want %d", c.leads, n, method, c.want)
			}
			if bool(c.leads) {
				if err != nil {
					t.Errorf("%s: %v while leading", method, err)
				}
				continue
			}
			var outcome volume.Outcomer
			if !errors.Is(err, kube.ErrNotLeader) || !errors.As(err, &outcome) || outcome.Outcome() != volume.OutcomeRetry {
				t.Errorf("%s: %v, want ErrNotLeader with the outcome retry", method, err)
			}
		}
	}
}

// A driver that restarts with other features gets no call from the old controllers, and the process
// exits.
func TestDriverRestartsWithOtherFeatures(t *testing.T) {
	driver := csiclienttest.New(t)
	driver.SetCapabilities(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME)
	driver.Handle("DeleteVolume", func(context.Context, any) (any, error) { return &csi.DeleteVolumeResponse{}, nil })
	driver.Start()
	client := connected(t, driver)
	opts, builtFor := NewOptions(), featuresOf(client, NewOptions())
	ctx, stop := context.WithCancel(t.Context())
	running, ended := make(chan error, 1), make(chan error, 1)
	go func() { running <- client.Run(ctx) }()
	go func() { ended <- watchFeatures(ctx, client, opts, builtFor) }()
	driver.Stop()
	driver.SetCapabilities(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME)
	driver.Start()
	if err := <-ended; !errors.Is(err, errFeaturesChanged) {
		t.Errorf("watchFeatures() = %v", err)
	}
	if _, err := client.DeleteVolume(t.Context(), &csi.DeleteVolumeRequest{VolumeId: "v"}); !errors.Is(err, errFeaturesChanged) || len(driver.Requests("DeleteVolume")) != 0 {
		t.Errorf("DeleteVolume: %v, %d calls", err, len(driver.Requests("DeleteVolume")))
	}
	stop()
	<-running
}

// Without a controller service, each enabled controller logs what it does instead.
func TestLimitationsWithoutControllerService(t *testing.T) {
	none, known := csiclient.Capabilities{}, NewOptions().controllerNames()
	if attachable(none) {
		t.Error("the driver's volumes count as attachable")
	}
	for _, name := range known {
		if logged := fmt.Sprint(limitations(none, []string{name})...); !strings.HasPrefix(logged, name) || len(logged) < len(name)+20 {
			t.Errorf("%s logs %q", name, logged)
		}
	}
	if logged := limitations(none, known); len(logged) != 2*len(known) {
		t.Errorf("together they log %q", logged)
	}
}
