package app

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/spf13/pflag"
	"go.uber.org/goleak"
	"k8s.io/apimachinery/pkg/runtime"
	dynamicfake "k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMain(m *testing.M) {
	// The flusher of the logs lives as long as the process.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("k8s.io/component-base/logs.FlushLogs"),
		goleak.IgnoreAnyFunction("k8s.io/klog/v2.(*flushDaemon).run.func1"))
}

// connected returns a client that is closed when the test ends.
func connected(t *testing.T, driver *csiclienttest.Driver) *csiclient.Client {
	t.Helper()
	return connectedProcess(t, driver, true).driver
}

// connectedProcess has the client that Run creates, with its gate.
func connectedProcess(t *testing.T, driver *csiclienttest.Driver, leader leads) *process {
	t.Helper()
	p := newProcess(NewOptions())
	p.opts.CSIAddress = driver.Path
	client, err := p.newDriverClient()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	if err := client.Connect(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.driver, p.gate = client, gate{driver: client, leader: leader, opts: p.opts, builtFor: featuresOf(client, p.opts)}
	return p
}

// leads is an elector with a fixed result.
type leads bool

func (l leads) IsLeader() bool                                { return bool(l) }
func (leads) Settled() bool                                   { return false }
func (leads) Waiting() string                                 { return "lease a/b is held by other" }
func (leads) Blockers() []leader.Blocker                      { return nil }
func (leads) Run(ctx context.Context, lead leader.Lead) error { return lead(ctx, ctx) }

func parse(t *testing.T, args ...string) *Options {
	t.Helper()
	o := NewOptions()
	if len(args) > 0 && args[0] == "cluster" {
		o.Cluster.Enabled, args = true, args[1:]
	}
	fs := pflag.NewFlagSet("t", pflag.ContinueOnError)
	o.addFlags(fs)
	if err := fs.Parse(args); err != nil {
		t.Fatal(err)
	}
	return o
}

// parseAll reads and checks flags as the command does.
func parseAll(t *testing.T, args ...string) (o *Options, stderr string, err error) {
	t.Helper()
	o = NewOptions()
	fs := pflag.NewFlagSet("t", pflag.ContinueOnError)
	var out bytes.Buffer
	fs.SetOutput(&out)
	o.addFlags(fs)
	if err := fs.Parse(twoDashes(fs, args)); err != nil {
		return o, out.String(), err
	}
	return o, out.String(), errors.Join(o.Validate()...)
}

// newDeps returns the dependencies of controllers on a driver and a fake API server.
func newDeps(t *testing.T, driver *csiclienttest.Driver, opts *Options, objects ...runtime.Object) deps {
	t.Helper()
	client, api := connected(t, driver), fakeapi.New(objects...)
	leases, err := kubecache.NewLeaseInformer(api)
	if err != nil {
		t.Fatal(err)
	}
	return deps{
		opts: opts, driver: client, drivers: volume.OneDriver(client.Name()), builtFor: featuresOf(client, opts), leader: leads(true), namespace: "csi",
		clients: &kube.Clients{Work: api, Dynamic: dynamicfake.NewSimpleDynamicClient(scheme.Scheme)},
		shared:  kubecache.NewInformers(api), leases: leases, recorder: record.NewFakeRecorder(100), registry: metrics.NewKubeRegistry(),
	}
}
