package app

import (
	"cmp"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/toleration"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func newCleanupCommand() *cobra.Command {
	var kubeconfig, namespace, driver string
	cmd := &cobra.Command{
		Use:   "cleanup",
		Short: "Undo what ha-sidecar leaves behind after an uninstall or a rollback",
		Long: "cleanup puts back the tolerationSeconds that ha-sidecar has taken from pods. For ha-sidecar cluster, it also removes the\n" +
			"finalizer " + detachfence.Finalizer + " from all VolumeAttachments, and deletes the ConfigMap " + detachfence.ConfigMap + ".\n" +
			"Run it once ha-sidecar is uninstalled, off or rolled back. It deletes no pod.",
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			namespace = cmp.Or(namespace, ownNamespace())
			if namespace == "" && driver == "" {
				return &UsageError{errors.New("name the namespace of ha-sidecar cluster with --namespace, or the driver of a sidecar with --driver-name")}
			}

			ctx := cmd.Context()
			out := cmd.OutOrStdout()
			clients, err := kube.NewClients(ctx, kube.Config{Kubeconfig: kubeconfig, UserAgent: "ha-sidecar-cleanup/" + version.Get().Version})
			if err != nil {
				return err
			}

			var fenceErr error
			if driver == "" {
				fenceErr = detachfence.Cleanup(ctx, clients.Work, namespace, out)
			}
			if err := errors.Join(fenceErr, toleration.Cleanup(ctx, clients.Work, cmp.Or(driver, volume.ClusterName), out)); err != nil {
				return err
			}

			if driver == "" {
				_, _ = fmt.Fprintln(out, "The detach fence has no finalizer left, and no ConfigMap in namespace "+namespace+".")
			}
			_, err = fmt.Fprintln(out, "All pods have their own tolerations.")
			return err
		},
	}

	cmd.Flags().StringVar(&kubeconfig, "kubeconfig", os.Getenv("KUBECONFIG"), "path of a kubeconfig; empty: the Pod's ServiceAccount")
	cmd.Flags().StringVarP(&namespace, "namespace", "n", "", "namespace of ha-sidecar cluster; empty: the Pod's")
	cmd.Flags().StringVar(&driver, "driver-name", "", "clean up after the sidecar of this driver, and not after ha-sidecar cluster")
	return cmd
}
