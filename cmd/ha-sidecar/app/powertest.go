package app

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/powertest"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

// newPowerCommand returns ha-sidecar power, whose test the kubectl plugin runs in a pod that has the agents.
func newPowerCommand() *cobra.Command {
	var file, kubeconfig, namespace string
	var reboot, dryRun, forPlugin bool
	test := &cobra.Command{
		Use:   "test NODE",
		Short: "Prove that the power devices of a node are its own",
		Long: "test asks each built-in agent of a node for its machine, and compares that with the Node. This needs no drain.\n\n" +
			"With each device that this does not prove, it switches the cordoned and drained node off, checks that the\n" +
			"node stops renewing its Lease, switches it on, and waits for a new boot. Run it where the agents are installed.\n" +
			"The result is stored, and ha-sidecar cluster never uses an entry that has failed.\n" +
			"If such an entry is wrong, this switches off another machine for some minutes.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 || file == "" {
				return &UsageError{errors.New("give the name of one node, and --power-config")}
			}
			if err := power.CheckFile(file); err != nil {
				return &UsageError{fmt.Errorf("--power-config: %w", err)}
			}

			// The machine may have the API server that carries this output, or the one that this process uses.
			signal.Ignore(syscall.SIGPIPE)
			if err := kube.DropDeadConnectionsSoon(); err != nil {
				return err
			}
			ctx, stop := context.WithCancel(cmd.Context())
			defer stop()
			if forPlugin {
				go awaitCtrlC(cmd.InOrStdin(), stop)
			}

			clients, err := kube.NewClients(ctx, kube.Config{Kubeconfig: kubeconfig, UserAgent: "ha-sidecar-power-test/" + version.Get().Version})
			if err != nil {
				return err
			}
			namespace = cmp.Or(namespace, ownNamespace())
			if namespace == "" {
				namespace, err = findClusterNamespace(ctx, clients.Work)
				if err != nil {
					return err
				}
			}

			node := strings.TrimPrefix(strings.ToLower(args[0]), "node/")
			return powertest.Test{File: file, Node: node, Namespace: namespace, OwnNode: os.Getenv(envNodeName), Client: clients.Work, Out: cmd.OutOrStdout(), Reboot: reboot, DryRun: dryRun}.Run(ctx)
		},
	}
	test.Flags().StringVar(&file, "power-config", "", "file with the nodes' power devices")
	test.Flags().StringVar(&kubeconfig, "kubeconfig", os.Getenv("KUBECONFIG"), "path of a kubeconfig; empty: the Pod's ServiceAccount")
	test.Flags().StringVarP(&namespace, "namespace", "n", "", "namespace of ha-sidecar cluster, which gets the result; empty: the Pod's, or that of its Lease")
	test.Flags().BoolVar(&reboot, "reboot", false, "switch the drained node off and on even if its agent names its machine")
	test.Flags().BoolVar(&dryRun, "dry-run", false, "only check that the machine may be switched off once its node is drained")
	test.Flags().BoolVar(&forPlugin, "stdin", false, "take Ctrl-C from the standard input, as the kubectl plugin sends it")
	test.Flags().Lookup("stdin").Hidden = true

	parent := &cobra.Command{
		Use:   "power",
		Short: "Work with the power devices of ha-sidecar cluster",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return &UsageError{fmt.Errorf("unknown command %q; the only one is test", args[0])}
			}
			return cmd.Help()
		},
	}
	parent.AddCommand(test)
	return parent
}

// awaitCtrlC calls interrupt when in has the character of Ctrl-C. An exec carries no signal, and the end of its input may
// only mean that the connection is lost.
func awaitCtrlC(in io.Reader, interrupt func()) {
	if _, err := bufio.NewReader(in).ReadString(text.CtrlC); err == nil {
		interrupt()
	}
}

// findClusterNamespace finds the namespace of ha-sidecar cluster by its Lease. It returns "" if that is not installed.
func findClusterNamespace(ctx context.Context, client kubernetes.Interface) (string, error) {
	leases, err := client.CoordinationV1().Leases(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + clusterLease})
	switch {
	case err != nil:
		return "", fmt.Errorf("finding the namespace of ha-sidecar cluster, which --namespace can name: %w", err)
	case len(leases.Items) > 1:
		return "", &UsageError{fmt.Errorf("several namespaces have a Lease %s: name that of ha-sidecar cluster with --namespace", clusterLease)}
	case len(leases.Items) == 0:
		return "", nil
	}
	return leases.Items[0].Namespace, nil
}
