package simdriver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/capability"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/health"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/server"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// Exit codes.
const (
	exitFailure = 1
	exitUsage   = 2
)

// usageError is a mistake on the command line.
type usageError struct{ error }

func (u usageError) Unwrap() error { return u.error }

// Main runs the command line until ctx ends and gives the exit code: 0, 2 for a
// mistake on the command line, 1 for everything else. Errors are one line each.
func Main(ctx context.Context, args []string, out, errOut io.Writer) int {
	command := newCommand()
	command.SetArgs(args)
	command.SetOut(out)
	command.SetErr(errOut)
	err := command.ExecuteContext(ctx)
	if err == nil {
		return 0
	}
	_, _ = fmt.Fprintln(errOut, "simdriver:", strings.ReplaceAll(err.Error(), "\n", "; "))
	var usage usageError
	if errors.As(err, &usage) {
		return exitUsage
	}
	return exitFailure
}

func newCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "simdriver",
		Short: "A CSI driver on directories and disk images whose fence really fences, for demonstrations and tests",
		Args:  usageArgs(cobra.NoArgs),
		RunE: func(*cobra.Command, []string) error {
			return usageError{errors.New("say what to run: controller, node, array, daemon, mount-nfs or ctl (see --help)")}
		},
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	root.CompletionOptions.DisableDefaultCmd = true
	root.AddCommand(serveCommand("controller"), serveCommand("node"), arrayCommand(), daemonCommand(), ctlCommand(), mountNFSCommand())
	return root
}

// usageArgs makes errors about arguments usage errors.
func usageArgs(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(command *cobra.Command, args []string) error {
		if err := check(command, args); err != nil {
			return usageError{err}
		}
		return nil
	}
}

// serveCommand is the command of one role.
func serveCommand(role string) *cobra.Command {
	var cfg Config
	var dialect string
	var topology, zones map[string]string
	command := &cobra.Command{
		Use:   role + " --endpoint unix:///PATH --state-dir DIR",
		Short: "Serve the Identity and " + strings.ToUpper(role[:1]) + role[1:] + " services",
		Args:  usageArgs(cobra.NoArgs),
		RunE: func(command *cobra.Command, _ []string) error {
			if role == "node" {
				if err := checkNode(cfg); err != nil {
					return usageError{err}
				}
			}
			if err := checkServe(&cfg, dialect); err != nil {
				return usageError{err}
			}
			at, err := locate(cfg.NodeID, topology, zones)
			if err != nil {
				return usageError{err}
			}
			if err := checkProvisioning(&cfg, at); err != nil {
				return usageError{err}
			}
			driver, err := New(cfg)
			if err != nil {
				return err
			}
			return driver.Run(command.Context())
		},
	}
	flags := command.Flags()
	flags.StringVar(&cfg.Endpoint, "endpoint", "", "the CSI socket, as unix:///path/to.sock (required)")
	flags.StringVar(&cfg.StateDir, "state-dir", "", "the directory that all processes of the driver share (required)")
	flags.StringVar(&cfg.Control, "control", "", "the control socket, as unix:///path/to.sock, for simdriver ctl; none if empty")
	flags.StringVar(&cfg.Name, "name", DefaultName, "the name of the driver")
	flags.StringVar(&dialect, "health", string(health.V113), "how the health of volumes is reported: none, legacy (VolumeCondition of CSI 1.3 to 1.12) or v1.13")
	if role == "node" {
		flags.StringVar(&cfg.NodeID, "node-id", "", "the ID of this node (required)")
		flags.StringSliceVar(&cfg.NodeIPs, "node-ip", nil, "the addresses by which a network fence finds this node; its volumes take them in turn")
		flags.StringVar(&cfg.Array, "array", "", "where this node's simdriver array is mounted; without it, block volumes cannot be staged")
		flags.BoolVar(&cfg.Sockets, "sockets", false, "mount nothing, and publish the file log of a directory volume as a socket; needs neither root nor /dev/fuse")
		flags.StringVar(&cfg.RegistrationDir, "registration-dir", "", "the kubelet's plugins_registry directory, to register the driver there; needs --kubelet-endpoint")
		flags.StringVar(&cfg.KubeletEndpoint, "kubelet-endpoint", "", "the path of the CSI socket as the kubelet sees it")
		flags.StringToStringVar(&topology, "topology", nil, "where the node is, key=value,...; the controller needs --topology then")
		flags.StringToStringVar(&zones, "zones", nil, "the zone of each node, node=zone,...; replaces --topology where all nodes get the same flags")
		flags.BoolVar(&cfg.LocalController, "controller", false, "serve the Controller service too, for volumes of this node alone; needs --topology")
	} else {
		flags.BoolVar(&cfg.Lax, "lax", false, "publish any volume to several nodes, and revive an old mount when its volume is published again")
		flags.IntVar(&cfg.Quorum, "quorum", 0, "fail all calls to the storage while fewer than so many of simdriver daemon run")
		flags.StringVar(&cfg.FencingKubeconfig, "fencing-kubeconfig", "", "block a node of this cluster that has the taint out-of-service when a volume is unpublished from it, until ctl unblock")
		flags.BoolVar(&cfg.NetworkFence, "network-fence", false, "serve NetworkFence of csi-addons; unpublishing a volume takes no access away then")
		flags.BoolVar(&cfg.Topology, "topology", false, "volumes are accessible from segments: CreateVolume takes accessibility_requirements")
	}
	flags.StringVar((*string)(&cfg.Expansion), "expansion", string(capability.Online), "how volumes grow: online, offline, hidden-offline (offline, but advertised as online), node or none")
	flags.StringSliceVar(&cfg.Without, "without", nil, "controller capabilities not to advertise, such as GET_SNAPSHOT, or "+groupService)
	flags.Int64Var(&cfg.Capacity, "capacity", 0, "bytes of storage in each segment, for a node in its own, which GetCapacity reports; 0 is no limit, and no GetCapacity")
	flags.Int64Var(&cfg.MaximumVolumeSize, "max-volume-size", 0, "the size of the largest volume in bytes; 0 is no bound")
	return command
}

// locate returns the node's topology, from --topology or --zones.
func locate(node string, topology, zones map[string]string) (map[string]string, error) {
	switch {
	case len(zones) == 0:
		return topology, nil
	case len(topology) > 0:
		return nil, errors.New("give --zones or --topology, not both")
	case zones[node] == "":
		return nil, fmt.Errorf("--zones has no zone for this node: add %s=ZONE", node)
	}
	return map[string]string{v1.LabelTopologyZone: zones[node]}, nil
}

func checkNodeID(id string) error {
	if !state.ValidNodeID(id) {
		return fmt.Errorf("--node-id %q is not allowed: give the name of the node", id)
	}
	return nil
}

func checkNode(cfg Config) error {
	switch {
	case (cfg.RegistrationDir == "") != (cfg.KubeletEndpoint == ""):
		return errors.New("give both --registration-dir and --kubelet-endpoint, or neither")
	case cfg.KubeletEndpoint != "" && !filepath.IsAbs(cfg.KubeletEndpoint):
		return fmt.Errorf("--kubelet-endpoint %q is no absolute path: write /var/lib/kubelet/plugins/NAME/csi.sock", cfg.KubeletEndpoint)
	}
	return checkNodeID(cfg.NodeID)
}

func checkServe(cfg *Config, dialect string) error {
	parsed, err := health.Parse(dialect)
	if err != nil {
		return fmt.Errorf("--health: %w", err)
	}
	cfg.Health = parsed
	if err := cfg.Expansion.Validate(); err != nil {
		return fmt.Errorf("--expansion: %w", err)
	}
	for _, name := range cfg.Without {
		if _, known := csi.ControllerServiceCapability_RPC_Type_value[name]; !known && name != groupService {
			return fmt.Errorf("--without: %q is no controller capability of CSI", name)
		}
	}
	if cfg.StateDir == "" {
		return errors.New("--state-dir is missing")
	}
	if _, err := server.ParseEndpoint(cfg.Endpoint); err != nil {
		return fmt.Errorf("--endpoint: %w", err)
	}
	if cfg.Control != "" {
		if _, err := server.ParseEndpoint(cfg.Control); err != nil {
			return fmt.Errorf("--control: %w", err)
		}
		if cfg.Control == cfg.Endpoint {
			return errors.New("--endpoint and --control are the same")
		}
	}
	if !driverName.MatchString(cfg.Name) {
		return fmt.Errorf("--name %q is not allowed: letters, digits, dashes and dots, at most 63", cfg.Name)
	}
	return nil
}
