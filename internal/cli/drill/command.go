// Package drill is "kubectl ha-sidecar drill", which prints a workload with which a user can watch a failover.
package drill

import (
	_ "embed"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"
)

//go:embed drill.yaml
var manifest string

// New returns the command.
func New() *cobra.Command {
	return &cobra.Command{
		Use:   "drill CLASS",
		Short: "Print a small StatefulSet with which to try a failover",
		Long: "drill prints a StatefulSet whose pod appends its node's name to /data/log every second, on a volume of a StorageClass.\n" +
			"It changes nothing in the cluster.",
		Example: "  drill fast | kubectl apply -f -",
		Args:    cobra.ExactArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			class := strings.ToLower(strings.TrimSpace(args[0]))
			if len(validation.IsDNS1123Subdomain(class)) > 0 {
				return fmt.Errorf("%q is not the name of a StorageClass", args[0])
			}

			_, err := io.WriteString(cmd.OutOrStdout(), strings.Replace(manifest, "my-class", strconv.Quote(class), 1))
			return err
		},
	}
}
