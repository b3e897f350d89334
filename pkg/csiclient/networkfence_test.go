package csiclient

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/csiaddons"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

// fences remembers what a driver was asked.
type fences struct {
	fence, unfence []csiclienttest.FenceRequest
	err            error
}

func (f *fences) Fence(_ context.Context, r csiclienttest.FenceRequest) error {
	f.fence = append(f.fence, r)
	return f.err
}

func (f *fences) Unfence(_ context.Context, r csiclienttest.FenceRequest) error {
	f.unfence = append(f.unfence, r)
	return f.err
}

func (f *fences) Fenced(context.Context, csiclienttest.FenceRequest) ([]string, error) {
	return nil, f.err
}

func withFence(c *Config) { c.NetworkFence = true }

func TestNetworkFenceIsAskedFor(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Config)
		with   bool
		want   bool
		calls  int
	}{
		"it serves the fence":          {change: withFence, with: true, want: true, calls: 1},
		"it has nothing of csi-addons": {change: withFence},
		"the fence is not configured":  {change: func(*Config) {}, with: true},
	} {
		t.Run(name, func(t *testing.T) {
			d := csiclienttest.New(t)
			if c.with {
				d.ServeFence(&fences{})
			}
			d.Start()
			client := connected(t, d, c.change)
			if got := client.Capabilities().NetworkFence(); got != c.want {
				t.Errorf("NetworkFence() = %v", got)
			}
			if n := len(d.Requests(csiaddons.CapabilitiesMethod)); n != c.calls {
				t.Errorf("it was asked %d times, want %d", n, c.calls)
			}
		})
	}
}

// A transient error is retried, and does not count as a missing capability.
func TestNetworkFenceIsAskedForAgain(t *testing.T) {
	d := csiclienttest.New(t)
	d.ServeFence(&fences{})
	first := true
	d.Handle(csiaddons.CapabilitiesMethod, func(context.Context, any) (any, error) {
		if first {
			first = false
			return nil, status.Error(codes.Unavailable, "not yet")
		}
		d.Handle(csiaddons.CapabilitiesMethod, nil)
		reply := &emptypb.Empty{}
		reply.ProtoReflect().SetUnknown([]byte{0x0a, 0x04, 0x1a, 0x02, 0x08, 0x01})
		return reply, nil
	})
	d.Start()
	if !connected(t, d, withFence).Capabilities().NetworkFence() {
		t.Error("the driver counts as one that does not fence")
	}
}

func TestDecodeNetworkFence(t *testing.T) {
	for name, c := range map[string]struct {
		reply []byte
		want  bool
		fails bool
	}{
		"nothing":                        {},
		"NETWORK_FENCE":                  {reply: []byte{0x0a, 0x04, 0x1a, 0x02, 0x08, 0x01}, want: true},
		"after other capabilities":       {reply: []byte{0x0a, 0x04, 0x0a, 0x02, 0x08, 0x01, 0x0a, 0x04, 0x1a, 0x02, 0x08, 0x01}, want: true},
		"UNKNOWN":                        {reply: []byte{0x0a, 0x02, 0x1a, 0x00}},
		"a type that is not defined yet": {reply: []byte{0x0a, 0x04, 0x1a, 0x02, 0x08, 0x02}},
		"of another operation":           {reply: []byte{0x0a, 0x04, 0x12, 0x02, 0x08, 0x01}},
		"cut off":                        {reply: []byte{0x0a, 0x04, 0x1a, 0x02, 0x08}, fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			if got, err := decodeNetworkFence(c.reply); got != c.want || (err != nil) != c.fails {
				t.Errorf("decodeNetworkFence() = %v, %v", got, err)
			}
		})
	}
}

func TestFenceNetwork(t *testing.T) {
	d := csiclienttest.New(t)
	driver := &fences{}
	d.ServeFence(driver)
	d.Start()
	client := connected(t, d, withFence)
	logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.Verbosity(logLevel), ktesting.BufferLogs(true)))
	ctx := klog.NewContext(testContext(t), logger)
	cidrs, parameters, secrets := []string{"10.0.0.1/32", "fd00::1/128"}, map[string]string{"clusterID": "a"}, map[string]string{"userKey": "hunter2"}

	if err := errors.Join(client.FenceNetwork(ctx, cidrs, parameters, secrets), client.UnfenceNetwork(ctx, cidrs, parameters, secrets)); err != nil {
		t.Fatal(err)
	}
	for call, got := range map[string][]csiclienttest.FenceRequest{"fence": driver.fence, "unfence": driver.unfence} {
		if len(got) != 1 || !reflect.DeepEqual(got[0].Parameters, parameters) || !reflect.DeepEqual(got[0].Secrets, secrets) ||
			len(got[0].CIDRs) != 2 || got[0].CIDRs[0].CIDR != cidrs[0] || got[0].CIDRs[1].CIDR != cidrs[1] {
			t.Errorf("%s: the driver was asked %+v", call, got)
		}
	}
	driver.err = status.Error(codes.Internal, "no cluster for the key hunter2")
	err := client.FenceNetwork(ctx, cidrs, parameters, secrets)
	wantCallError(t, err, codes.Internal, volume.OutcomeUncertain)
	logs := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
	if strings.Contains(err.Error()+logs, "hunter2") {
		t.Errorf("a secret has leaked: %v\n%s", err, logs)
	}
	if !strings.Contains(logs, "10.0.0.1/32") {
		t.Errorf("the log does not mention what was fenced:\n%s", logs)
	}
}

// A fence acknowledged by another driver at a separate csi-addons socket does not count.
func TestNetworkFenceAtAnotherSocket(t *testing.T) {
	for name, c := range map[string]struct{ served, problem string }{
		"the same driver": {served: csiclienttest.Name},
		"another driver":  {served: "other.example.com", problem: `is served by driver "other.example.com"`},
	} {
		t.Run(name, func(t *testing.T) {
			addons, asked := csiclienttest.New(t), &fences{}
			addons.SetName(csiclienttest.Name)
			addons.ServeFence(asked)
			addons.Start()
			client := connected(t, csiclienttest.Start(t), func(cfg *Config) { cfg.NetworkFence, cfg.AddonsAddress = true, "unix://"+addons.Path })
			if !client.Capabilities().NetworkFence() {
				t.Fatal("the fence is not found")
			}
			addons.Stop()
			addons.SetName(c.served) // who serves it may change
			addons.Start()
			fence := func() error { return client.FenceNetwork(t.Context(), []string{"10.0.0.1/32"}, nil, nil) }
			err := fence()
			for err != nil && strings.Contains(err.Error(), "Unavailable") { // it connects anew
				err = fence()
			}
			if c.problem == "" && (err != nil || len(asked.fence) != 1) {
				t.Errorf("%v, fenced %v", err, asked.fence)
			}
			if c.problem != "" && (err == nil || !strings.Contains(err.Error(), c.problem) || len(asked.fence) > 0) {
				t.Errorf("%v, fenced %v", err, asked.fence)
			}
		})
	}
}
