// Package rig runs a small cluster for tests, demos and benchmarks: a real control plane, virtual or real nodes,
// the simulated CSI driver and replicas of ha-sidecar. The replicas are local processes with the chart's
// flags, ServiceAccount and roles, or the chart's own pods if Config.Installed is set.
package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/test/kit/bmc"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

const (
	// Driver is the name of the CSI driver.
	Driver = "sim.csi.ha-sidecar.io"
	// SecondDriver is the name of the driver that Config.TwoDrivers adds.
	SecondDriver = "second.csi.ha-sidecar.io"
	// SidecarNamespace is where the sidecar's ServiceAccount and leases are.
	SidecarNamespace = "csi-sim"

	// NoAttachmentChecks, in Config.ClusterArgs, keeps kube-controller-manager from noticing a detach by itself.
	// A fenced volume is then attached elsewhere only if it leaves the Node's status.volumesInUse.
	NoAttachmentChecks = controllerManager + "=--disable-attach-detach-reconcile-sync=true"

	// NoReconcile, in Config.AttacherArgs, keeps a thawed external-attacher from publishing what its stale cache has.
	NoReconcile = "--reconcile-sync=87600h"

	stopTimeout  = 20 * time.Second
	readyTimeout = 60 * time.Second
)

// Config of a Rig.
type Config struct {
	// Dir contains all state and logs. Start creates it and Stop leaves it in place.
	Dir string
	// Nodes is the number of nodes, node-1 and up.
	Nodes int
	// Replicas of ha-sidecar that Start runs; more with StartSidecar.
	Replicas int
	// Installed has Helm install the driver's chart: driver, replicas and node monitors are
	// pods on the nodes. The rig has no processes of theirs to start or stop, and Rig.Driver
	// controls the storage but not the calls. Release, Beside and Topology have no effect.
	// On virtual nodes, all monitors see the same processes and the same kubelet directory name,
	// so none reports a fenced volume as gone from its node while another node has the volume mounted.
	Installed bool
	// Arrays, with Installed, connects each virtual node to the storage of block volumes, which pods find at the hostPath
	// VirtualArrayDir. Unlike a directory volume, a block volume stays mounted when the node plugin restarts.
	Arrays bool
	// Real is Installed on real nodes. They are in Rig.Machines, and Rig.Nodes is empty.
	Real bool
	// ControlPlaneOnNodes, with Real, runs etcd, Kubernetes' components and kube-proxy on each machine, and none
	// outside them. Nothing may stop or signal the control plane as a whole.
	ControlPlaneOnNodes bool
	// ClusterMode runs `ha-sidecar cluster` in place of the sidecar. external-attacher and external-provisioner serve
	// Driver, the latter after StartUpstream. With TwoDrivers, SecondDriver has no attachments. Unpublishing revokes
	// no access. Beside are the values of a sidecar for Driver. With Real, Start leaves ha-sidecar to InstallCluster.
	ClusterMode bool
	// Redfish, with ClusterMode on virtual nodes, turns on the power fence. Its devices are the systems of Rig.Redfish.
	Redfish bool
	// Lax, with ClusterMode, makes unpublishing revoke access, as the detach fence needs.
	Lax bool
	// Untested keeps the rig from storing a pass for each fence that it knows to work. ha-sidecar then uses no fence
	// until the test has run fence test or power test.
	Untested bool
	// AcceptUntested is Untested, with requireProof off in the chart and in the power file.
	AcceptUntested bool
	// WithoutIPMI, with ClusterMode on real nodes, gives the machines no management controllers.
	WithoutIPMI bool
	// VCenter makes them VMs of a simulated vCenter instead, and installs the image with the built-in agents.
	VCenter bool
	// Outlets plugs them into Rig.PowerStrip instead.
	Outlets bool
	// WithoutDriver, with ClusterMode on real nodes, installs no CSI driver.
	WithoutDriver bool
	// DriverName, with ClusterMode, installs Driver under another name, such as one that the catalog knows.
	DriverName string
	// KubeletDir, with ClusterMode on real nodes, is the kubelets' directory if that is not the default.
	KubeletDir string
	// PodSecurity, with ClusterMode and ControlPlaneOnNodes, is the level that each namespace but kube-system has by default.
	PodSecurity string
	// VendorNode, with ClusterMode on real nodes, runs the only replica of each driver's controller on that node.
	VendorNode string
	// MaxOffsPerHour goes into the power file, unless it is 0.
	MaxOffsPerHour int
	// ByHelm, with ClusterMode on virtual nodes, has Helm install ha-sidecar's chart, so that replicas and node
	// monitors are pods. The drivers remain local processes.
	ByHelm bool
	// Untidy, with ClusterMode, runs 80 other pods on UntidyNode. Among them are the only replicas of external-attacher
	// and of a webhook without which no pod can be created in Namespace.
	Untidy bool
	// Services, with ClusterMode on real nodes, lets pods reach a Service by its name, and the API server a webhook.
	// Both go straight to a ready endpoint, because there is no kube-proxy.
	Services bool
	// Images are further archives in bin/images for the real nodes, without ".tar".
	Images []string
	// Shares are further files or directories of this machine that the real nodes see, as HERE:THERE.
	Shares []string
	// Hosts, with Real, has the virtual machines in which some of the nodes run, by the node's name.
	Hosts map[string]Host
	// Release is the version to install; the zero value is Current. See Upgrade.
	Release Release
	// Values are set on the chart, as for helm --set: "failover.mode=enforce".
	Values []string
	// Beside are the values of an optional second release of the chart, which StartBeside runs.
	Beside []string
	// TwoDrivers also runs SecondDriver, with separate volumes. The second release then serves that driver.
	TwoDrivers bool
	// SidecarArgs are added to the flags that the chart renders.
	SidecarArgs []string
	// NodeArgs are added to the flags of the virtual nodes or the kubelets.
	NodeArgs []string
	// KubeletConfig has further lines of the configuration file of real kubelets: "nodeLeaseDurationSeconds: 16".
	KubeletConfig []string
	// ClusterArgs are given to the control plane, as COMPONENT=--flag=value. On virtual nodes,
	// --node-monitor-grace-period also sets failover.reconnectTimeout to 0, unless Values has that.
	ClusterArgs []string
	// FastControllers gives kube-controller-manager ten times its default rate of requests. That hides races.
	FastControllers bool
	// FeatureGates of Kubernetes, as NAME=true,... The variable RIG_FEATURE_GATES overrides some.
	FeatureGates string
	// ControllerManagerApart runs kube-controller-manager as a separate process that tests can restart.
	ControllerManagerApart bool
	// Topology maps node names to topology segments. If it is nil, the driver does not support topology.
	Topology map[string]map[string]string
	// DriverArgs are added to the flags of the driver's controller. With ClusterMode, Installed or a fence, those have
	// --lax: it publishes a volume to a second node, and an old mount works again when its volume is published again.
	DriverArgs []string
	// AttacherArgs, with ClusterMode, are added to the flags of external-attacher.
	AttacherArgs []string
	// AttacherEnv, with ClusterMode on real nodes, has variables for external-attacher, as NAME=value.
	AttacherEnv []string
	// NodeDriverArgs are added to the flags of the driver on each node.
	NodeDriverArgs []string
	// Health is the driver's dialect: none, legacy or v1.13. Empty is v1.13, or none with Installed.
	Health string
	// AuditLog is the optional path of the API server's audit log.
	AuditLog string
	// Log receives progress messages.
	Log io.Writer
}

// Rig is a running cluster.
type Rig struct {
	// Users are accepted by CheckAudit in addition to the releases' ServiceAccounts.
	Users []string
	// revoked are the resources that CheckAudit accepts refusals for.
	revoked []string
	// withoutRoles are the periods in which CheckAudit accepts all refusals.
	withoutRoles []period
	cfg          Config
	Cluster      *testcluster.Cluster
	Client       kubernetes.Interface
	Dynamic      dynamic.Interface
	// Redfish switches the virtual nodes, if Config.Redfish is set.
	Redfish *bmc.Redfish
	// PowerStrip switches the machines, if Config.Outlets is set. node-1 has outlet 1.
	PowerStrip *bmc.PowerStrip
	// Driver controls the driver's controller service.
	Driver *simctl.Client
	// Second controls SecondDriver's controller service, if it runs.
	Second *simctl.Client
	// Nodes are in order: Nodes[0] is node-1.
	Nodes    []*Node
	Machines []*Machine
	Sidecars []*Sidecar
	Observer *Observer

	// release is what StartSidecar starts.
	release Release
	// chart is the installed chart, and beside is the optional second release.
	chart     *chart
	beside    *chart
	vCenter   *vCenter
	processes []*process.Process
	// controller is Driver's controller service, which is also one of processes.
	controller *process.Process
	// upstream are external-attacher and external-provisioner.
	upstream []*process.Process
	// manager is set while a separate kube-controller-manager runs.
	manager *process.Process
	// dns is set with Config.Untidy or Config.Services on real nodes.
	dns net.PacketConn
	// webhook is set with Config.Untidy.
	webhook *httptest.Server
}

// Start starts a rig. On error it stops the parts that it has started.
func Start(ctx context.Context, cfg Config) (*Rig, error) {
	if cfg.Dir == "" || cfg.Nodes < 0 {
		return nil, errors.New("rig: Config.Dir and a number of nodes are required")
	}
	if cfg.Untidy && !cfg.ClusterMode {
		return nil, errors.New("rig: Config.Untidy needs ClusterMode")
	}
	if cfg.ControlPlaneOnNodes && !cfg.Real {
		return nil, errors.New("rig: Config.ControlPlaneOnNodes needs Real")
	}
	if cfg.Services {
		if !cfg.Real || !cfg.ClusterMode {
			return nil, errors.New("rig: Config.Services needs Real and ClusterMode")
		}
		cfg.ClusterArgs = append([]string{"kube-apiserver=--enable-aggregator-routing=true"}, cfg.ClusterArgs...)
		cfg.NodeArgs = append([]string{"--cluster-dns=" + dnsAddress().Addr().String(), "--cluster-domain=" + clusterDomain}, cfg.NodeArgs...)
	}
	if cfg.KubeletDir != "" {
		cfg.NodeArgs = append([]string{"--root-dir=" + cfg.KubeletDir}, cfg.NodeArgs...)
	}
	if cfg.FastControllers {
		cfg.ClusterArgs = append(testcluster.FastControllers(), cfg.ClusterArgs...)
	}
	if cfg.Installed = cfg.Installed || cfg.Real; cfg.Installed {
		cfg.Health = cmp.Or(cfg.Health, "none")
	}
	cfg.Health = cmp.Or(cfg.Health, "v1.13")
	cfg.FeatureGates = strings.Trim(cfg.FeatureGates+","+os.Getenv("RIG_FEATURE_GATES"), ",") // the last setting counts
	if cfg.Log == nil {
		cfg.Log = io.Discard
	}
	if cfg.Release == (Release{}) {
		cfg.Release = Current
	}
	r := &Rig{cfg: cfg, release: cfg.Release}
	for _, step := range r.steps() {
		if err := step.do(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("starting %s: %w", step.what, err), r.Stop())
		}
		_, _ = fmt.Fprintf(cfg.Log, "started %s\n", step.what)
	}
	return r, nil
}

// step starts one part of the rig.
type step struct {
	what string
	do   func(context.Context) error
}

func (r *Rig) steps() []step {
	if r.cfg.Real && r.cfg.ClusterMode {
		return r.vendorSteps()
	}
	if r.cfg.Installed {
		return []step{
			{"the control plane", r.startCluster},
			{"the storage", r.openStorage},
			{"the nodes", r.startNodes},
			{"the pods of helm install " + driverChart, r.install},
		}
	}
	if r.cfg.ClusterMode {
		return r.clusterModeSteps()
	}
	return []step{
		{"the control plane", r.startCluster},
		{"the driver", r.startDriver},
		{"the chart's roles", r.applyChartsAndPasses},
		{"the nodes", r.startNodes},
		{"the node monitors", r.startNodeMonitors},
		{"ha-sidecar", r.startSidecars},
	}
}

// Stop stops all parts in reverse order.
func (r *Rig) Stop() error {
	if r.cfg.ControlPlaneOnNodes && r.Observer != nil {
		// Its watches would log errors while the machines stop.
		r.Observer.stop()
	}

	errs := []error{r.StopSidecars(), r.StopUpstream()}
	if r.Redfish != nil {
		errs = append(errs, r.Redfish.Close())
	}
	if r.PowerStrip != nil {
		errs, r.PowerStrip = append(errs, r.PowerStrip.Close()), nil
	}
	if r.vCenter != nil {
		errs, r.vCenter = append(errs, r.vCenter.stop()), nil
	}
	for _, n := range r.Nodes {
		errs = append(errs, n.stop())
	}
	for _, m := range r.Machines {
		errs = append(errs, m.stop())
	}
	for _, driver := range []*simctl.Client{r.Driver, r.Second} {
		if driver != nil {
			driver.Close()
		}
	}
	for i := len(r.processes) - 1; i >= 0; i-- {
		errs = append(errs, r.processes[i].Stop(stopTimeout))
	}
	errs = append(errs, r.StopControllerManager())
	if r.dns != nil {
		errs = append(errs, r.dns.Close())
	}
	if r.webhook != nil {
		r.webhook.Close()
	}
	if r.Observer != nil {
		r.Observer.stop()
	}
	if r.Cluster != nil {
		errs = append(errs, r.Cluster.Stop())
	}
	return errors.Join(errs...)
}

func (r *Rig) startCluster(ctx context.Context) (err error) {
	for _, dir := range []string{"logs", "cluster", "driver", "second"} {
		if err := os.MkdirAll(filepath.Join(r.cfg.Dir, dir), 0o755); err != nil {
			return err
		}
	}
	if err := r.setPodSecurity(); err != nil {
		return err
	}
	if r.Cluster, err = testcluster.Start(ctx, r.clusterConfig()); err != nil {
		return err
	}
	r.Client = r.Cluster.Client()
	if r.Dynamic, err = dynamic.NewForConfig(r.Cluster.RESTConfig()); err != nil {
		return err
	}
	if r.cfg.ControlPlaneOnNodes {
		// There is nothing to observe until the machines have booted.
		return nil
	}
	if r.Observer, err = newObserver(ctx, r.Client); err != nil || !r.cfg.ControllerManagerApart {
		return err
	}
	return r.StartControllerManager(ctx)
}

func (r *Rig) clusterConfig() testcluster.Config {
	cfg := testcluster.Config{
		Dir: filepath.Join(r.cfg.Dir, "cluster"), Args: r.cfg.ClusterArgs, FeatureGates: r.cfg.FeatureGates, AuditLog: r.cfg.AuditLog, Without: r.separateComponents(),
		RealNodes: r.cfg.Real,
	}
	if r.cfg.ControlPlaneOnNodes {
		cfg.ControlPlaneNodes = r.cfg.Nodes
	}
	return cfg
}

// RestartCluster stops the control plane process for the given time and restarts it with the same address
// and data. A separate kube-controller-manager keeps running.
func (r *Rig) RestartCluster(ctx context.Context, down time.Duration) error {
	return r.whileClusterIsDown(ctx, func() error {
		Pause(ctx, down)
		return context.Cause(ctx)
	})
}

// whileClusterIsDown stops the control plane, calls do, and starts the control plane again at the same address.
func (r *Rig) whileClusterIsDown(ctx context.Context, do func() error) error {
	cfg := r.clusterConfig()
	_, port, err := net.SplitHostPort(strings.TrimPrefix(r.Cluster.RESTConfig().Host, "https://"))
	if err != nil {
		return fmt.Errorf("reading the API server's address: %w", err)
	}
	if cfg.Port, err = strconv.Atoi(port); err != nil {
		return fmt.Errorf("reading the API server's port: %w", err)
	}

	if err := r.Cluster.Stop(); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}

	started := time.Now()
	cluster, err := testcluster.Start(ctx, cfg)
	if err != nil {
		return err
	}
	r.Cluster = cluster
	// The API server serves before it has read the roles.
	r.withoutRoles = append(r.withoutRoles, period{from: started, to: time.Now()})
	return nil
}

func (r *Rig) startDriver(ctx context.Context) (err error) {
	if r.Driver, err = r.startController(ctx, Driver); err != nil || !r.cfg.TwoDrivers {
		return err
	}
	r.Second, err = r.startController(ctx, SecondDriver)
	return err
}

// startController starts the controller service of a driver.
func (r *Rig) startController(ctx context.Context, driver string) (*simctl.Client, error) {
	control := r.path(baseName(driver) + "-control.sock")
	args := []string{
		"controller", "--endpoint=unix://" + r.socketOf(driver), "--control=unix://" + control,
		"--state-dir=" + r.stateDirOf(driver), "--name=" + r.nameOf(driver), "--health=" + r.cfg.Health,
	}
	if r.cfg.Topology != nil {
		args = append(args, "--topology")
	}
	if r.cfg.ClusterMode {
		if !r.cfg.Lax {
			// With this flag, unpublishing revokes nothing.
			args = append(args, "--network-fence")
		}
		if err := r.createCSIDriver(ctx, driver); err != nil {
			return nil, err
		}
	}
	p, err := r.start(ctx, baseName(driver)+"-controller", "simdriver", "Serving", append(args, r.driverArgs()...)...)
	if err != nil {
		return nil, err
	}
	r.processes = append(r.processes, p)
	if driver == Driver {
		r.controller = p
	}
	return simctl.Dial(control)
}

// driverArgs make the driver lax wherever there is a fence, so that the driver hides no mistake of the fence.
func (r *Rig) driverArgs() []string {
	hasFence := slices.Contains(r.cfg.Values, "failover.fence=detach") || slices.Contains(r.cfg.Values, "failover.fence=network")
	if hasFence || r.cfg.ClusterMode || r.cfg.Installed {
		return append([]string{"--lax"}, r.cfg.DriverArgs...)
	}
	return r.cfg.DriverArgs
}

// RestartDriver restarts Driver's controller service with flags that replace Config.DriverArgs. Its volumes stay,
// and its faults and recorded calls are lost.
func (r *Rig) RestartDriver(ctx context.Context, args ...string) (err error) {
	r.Driver.Close()
	if err := r.controller.Stop(stopTimeout); err != nil {
		return err
	}
	r.cfg.DriverArgs = args
	r.Driver, err = r.startController(ctx, Driver)
	return err
}

// baseName returns the base name of a driver's sockets, logs and state directory.
func baseName(driver string) string {
	if driver == SecondDriver {
		return "second"
	}
	return "driver"
}

// StateDir is the driver's state directory, where the volumes are.
func (r *Rig) StateDir() string { return r.stateDirOf(Driver) }

func (r *Rig) stateDirOf(driver string) string { return filepath.Join(r.cfg.Dir, baseName(driver)) }

func (r *Rig) path(name string) string { return filepath.Join(r.cfg.Dir, name) }

func (r *Rig) driverSocket() string { return r.socketOf(Driver) }

// SecondSocket returns the socket of SecondDriver's controller service.
func (r *Rig) SecondSocket() string { return r.socketOf(SecondDriver) }

// socketOf returns the socket of a driver's controller service.
func (r *Rig) socketOf(driver string) string { return r.path(baseName(driver) + ".sock") }

// start runs a program from bin/, logs to logs/NAME.log and waits until it prints readyText.
func (r *Rig) start(ctx context.Context, name, program, readyText string, args ...string) (*process.Process, error) {
	return r.startWithEnv(ctx, name, program, readyText, nil, args...)
}

func (r *Rig) startWithEnv(ctx context.Context, name, program, readyText string, env []string, args ...string) (*process.Process, error) {
	path, err := Program(program)
	if err != nil {
		return nil, err
	}
	log, err := os.OpenFile(filepath.Join(r.cfg.Dir, "logs", name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	p, err := process.Start(process.Config{Path: path, Args: args, Env: env, Log: log, ReadyText: readyText})
	if err != nil {
		return nil, err
	}
	bound, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	select {
	case <-p.Ready():
		return p, nil
	case <-p.Done():
		return nil, p.Err()
	case <-bound.Done():
		return nil, errors.Join(fmt.Errorf("%s was not ready in time: %w: %s", name, context.Cause(bound), p.Tail()), p.Stop(time.Second))
	}
}

// Program is the path of a program in bin/, next to the go.mod above the
// working directory.
func Program(name string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	path := filepath.Join(root, "bin", name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%s is missing: run make build bin/helm bin/promtool bin/writer bin/csi-attacher, and make images for real nodes", path)
	}
	return path, nil
}

// Root is the repository's root.
func Root() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		if parent := filepath.Dir(dir); parent != dir {
			dir = parent
			continue
		}
		return "", errors.New("no go.mod above the working directory: run from the repository")
	}
}
