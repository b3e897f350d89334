//go:build linux

package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/component-base/logs"
	logsapi "k8s.io/component-base/logs/api/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/httpserver"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/nodemonitor"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// nodeMonitorOptions are the command line of "ha-sidecar node-monitor".
type nodeMonitorOptions struct {
	monitor      nodemonitor.Config
	allDrivers   bool
	csiAddress   string
	kubeconfig   string
	httpEndpoint string
	logs         *logsapi.LoggingConfiguration
}

func (o *nodeMonitorOptions) addFlags(fs *pflag.FlagSet) {
	m := &o.monitor
	fs.StringVar(&m.DriverName, "driver-name", "", "name of the CSI driver, as its GetPluginInfo returns it")
	fs.BoolVar(&o.allDrivers, "all-drivers", false, "check the volumes of all CSI drivers, for ha-sidecar cluster")
	fs.StringVar(&o.csiAddress, "csi-address", "", "path or unix:// URL of the node plugin's socket, to also poll it for volume health")
	fs.StringVar(&m.NodeName, "node-name", "", "name of this node; empty: $NODE_NAME")
	fs.StringVar(&m.KubeletDir, "kubelet-dir", nodemonitor.DefaultKubeletDir, "--root-dir of the kubelet, mounted at the same path with HostToContainer propagation")
	fs.DurationVar(&m.Interval, "interval", nodemonitor.DefaultInterval, "time between checks of a volume")
	fs.DurationVar(&m.Timeout, "timeout", nodemonitor.DefaultTimeout, "how long a volume may take to respond before it counts as stalled")
	fs.BoolVar(&m.WriteProbe, "write-probe", false, "also write and sync a small temporary file on each volume")
	fs.StringVar(&o.kubeconfig, "kubeconfig", os.Getenv("KUBECONFIG"), "path of a kubeconfig; empty: the Pod's ServiceAccount")
	fs.StringVar(&o.httpEndpoint, "http-endpoint", "", "address for /healthz, /readyz and /metrics, as in :8081; empty: none")
	logsapi.AddFlags(o.logs, fs)
}

func newNodeMonitorCommand() *cobra.Command {
	o := &nodeMonitorOptions{logs: logsapi.NewLoggingConfiguration()}
	cmd := &cobra.Command{
		Use:   "node-monitor",
		Short: "Check the driver's volumes on this node, and report those that fail",
		Long: "node-monitor runs beside a CSI driver's node plugin. It needs nothing from the driver: it sees filesystems\n" +
			"that became read-only, block devices that fail and mounts that do not respond, and reports them on the\n" +
			"node's CSINode. ha-sidecar beside the controller plugin, or ha-sidecar cluster, then moves their pods.",
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.validate(); err != nil {
				return &UsageError{err}
			}
			if err := logsapi.ValidateAndApply(o.logs, nil); err != nil {
				return &UsageError{fmt.Errorf("invalid logging flags: %w", err)}
			}
			return runNodeMonitor(cmd.Context(), o)
		},
	}
	cmd.SetFlagErrorFunc(flagError)
	o.addFlags(cmd.Flags())
	return cmd
}

// validate completes the options from the environment and checks them.
func (o *nodeMonitorOptions) validate() error {
	m := &o.monitor
	m.DriverName = strings.TrimSpace(m.DriverName)
	m.NodeName = strings.TrimSpace(cmp.Or(m.NodeName, os.Getenv(envNodeName)))
	if namespace, name := os.Getenv("POD_NAMESPACE"), os.Getenv("POD_NAME"); namespace != "" && name != "" {
		m.Pod = namespace + "/" + name
	}
	m.PodUID = strings.TrimSpace(os.Getenv("POD_UID"))

	var errs flagErrors
	if o.allDrivers {
		m.Drivers = volume.ClusterDrivers(nil, nil)
	}
	errs.addIf(m.DriverName == "" && !o.allDrivers, "--driver-name is required: the name that the driver's GetPluginInfo returns; or --all-drivers, for ha-sidecar cluster")
	errs.addIf(o.allDrivers && m.DriverName+o.csiAddress != "", "--all-drivers: remove --driver-name and --csi-address, which are for one driver")
	errs.addIf(m.NodeName == "", "--node-name is required, or the environment variable NODE_NAME")
	errs.addIf(!strings.HasPrefix(m.KubeletDir, "/"), "--kubelet-dir=%q must be an absolute path", m.KubeletDir)
	errs.addIf(m.Interval < nodemonitor.MinInterval, "--interval=%v must be at least %v", m.Interval, nodemonitor.MinInterval)
	errs.addIf(m.Timeout < nodemonitor.MinInterval, "--timeout=%v must be at least %v", m.Timeout, nodemonitor.MinInterval)
	return errors.Join(errs...)
}

func runNodeMonitor(ctx context.Context, o *nodeMonitorOptions) error {
	klog.FromContext(ctx).Info("Starting", "version", version.Get().Version, "driver", o.monitor.Drivers.Or(o.monitor.DriverName), "node", o.monitor.NodeName)

	registry := metricset.NewRegistry()
	clients, err := kube.NewClients(ctx, kube.Config{Kubeconfig: o.kubeconfig, UserAgent: "ha-sidecar-node-monitor/" + version.Get().Version})
	if err != nil {
		return err
	}
	o.monitor.Client = clients.Work
	o.monitor.Registry = registry

	var driver *csiclient.Client
	if o.csiAddress != "" {
		driver, err = csiclient.New(csiclient.Config{Address: o.csiAddress, NodePlugin: true, Registry: registry})
		if err != nil {
			return err
		}
		defer func() { _ = driver.Close() }()
		o.monitor.Driver = driver
	}

	monitor, err := nodemonitor.New(o.monitor)
	if err != nil {
		return err
	}
	defer logs.FlushLogs()

	group := runner.NewGroup(ctx, shutdownGrace)
	if o.httpEndpoint != "" {
		srv, err := httpserver.Listen(group.Context(), o.httpEndpoint)
		if err != nil {
			return err
		}
		srv.Handle("/healthz", httpserver.Checks(httpserver.Check{Name: "examinations", Do: monitor.Alive}))
		srv.Handle("/readyz", httpserver.Checks(httpserver.Check{Name: "report", Do: monitor.Ready}, httpserver.Check{Name: "examinations", Do: monitor.Alive}))
		srv.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
		group.Go("http", srv.Run)
	}

	if driver != nil {
		group.Go("csiclient", func(ctx context.Context) error { return keepConnected(ctx, driver) })
	}
	group.Go("node-monitor", monitor.Run)
	setMemoryTargets(ctx)
	return group.Wait()
}

// keepConnected maintains the connection to the driver. The volumes are checked even if it fails.
func keepConnected(ctx context.Context, driver *csiclient.Client) error {
	if err := driver.Connect(ctx); err != nil {
		if ctx.Err() == nil {
			klog.FromContext(ctx).Error(err, "Failed to connect to the driver; checking volumes without it")
		}
		<-ctx.Done()
		return nil
	}
	return driver.Run(ctx)
}
