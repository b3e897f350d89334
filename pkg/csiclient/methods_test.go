package csiclient

import (
	"context"
	"errors"
	"maps"
	"path"
	"regexp"
	"slices"
	"testing"
	"time"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

type gateFunc func() error

func (g gateFunc) MayMutate() error { return g() }

// intercepted passes a call through a client, and returns the time that the driver would get, or 0 if it is not sent.
func intercepted(ctx context.Context, t *testing.T, cfg Config, fullMethod string) (timeout time.Duration, err error) {
	t.Helper()
	cfg.Address = "/nowhere"
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	err = c.intercept(ctx, fullMethod, &emptypb.Empty{}, &emptypb.Empty{}, nil, func(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
		deadline, _ := ctx.Deadline()
		timeout = time.Until(deadline)
		return nil
	})
	return timeout, err
}

func TestEveryCallHasTheClassOfItsName(t *testing.T) {
	classes := map[string]Class{
		"^Create": Create, "^Delete": Delete, "^ControllerPublish": Publish, "Unpublish|ence": Unpublish, "Expand|Modify": Change, "Get|List|Probe": Read,
	}
	for fullMethod, m := range methods {
		var named []Class
		for pattern, class := range classes {
			if regexp.MustCompile(pattern).MatchString(path.Base(fullMethod)) {
				named = append(named, class)
			}
		}
		if !slices.Equal(named, []Class{m.class}) {
			t.Errorf("%s has class %d, its name suggests %v", fullMethod, m.class, named)
		}
	}
}

// W5.
func TestClosedGateStopsEveryCallButReads(t *testing.T) {
	closed := errors.New("closed")
	for _, fullMethod := range slices.Sorted(maps.Keys(methods)) {
		timeout, err := intercepted(t.Context(), t, Config{Gate: gateFunc(func() error { return closed })}, fullMethod)
		if methods[fullMethod].class == Read {
			if timeout == 0 || err != nil {
				t.Errorf("%s was not sent: %v", fullMethod, err)
			}
		} else if timeout != 0 || !errors.Is(err, closed) || volume.OutcomeOf(err) != volume.OutcomeRetry {
			t.Errorf("%s: sent %v, error %v with the outcome %s", fullMethod, timeout != 0, err, volume.OutcomeOf(err))
		}
	}
}

func TestUnlistedCallIsRefused(t *testing.T) {
	if timeout, err := intercepted(t.Context(), t, Config{}, csi.Node_NodeStageVolume_FullMethodName); timeout != 0 || !errors.Is(err, errUnlisted) {
		t.Errorf("sent %v, error %v", timeout != 0, err)
	}
}

func TestOnlyResizesAndSnapshotsOutlastTheClientsTimeout(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Hour)
	defer cancel()
	for fullMethod, want := range map[string]bool{
		csi.Controller_CreateSnapshot_FullMethodName: true, csi.Controller_ControllerExpandVolume_FullMethodName: true,
		csi.Controller_ControllerPublishVolume_FullMethodName: false, csi.Controller_ListVolumes_FullMethodName: false,
	} {
		if timeout, _ := intercepted(ctx, t, Config{Timeout: time.Hour}, fullMethod); timeout > time.Hour != want {
			t.Errorf("%s gets %v", fullMethod, timeout)
		}
		if timeout, _ := intercepted(t.Context(), t, Config{Timeout: time.Hour}, fullMethod); timeout > time.Hour || timeout <= 0 {
			t.Errorf("%s gets %v without a deadline", fullMethod, timeout)
		}
	}
}
