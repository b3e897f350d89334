package statuscmd

import (
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/client-go/kubernetes"
)

// Target is the node that a user has named, and a client with the user's rights.
type Target struct {
	Client kubernetes.Interface
	Node   string
}

// ForNode gives a command that takes one node the connection flags, completion and exit codes of status.
func ForNode(cmd *cobra.Command, run func(Target) error) *cobra.Command {
	o := &options{}
	o.addConnectionFlags(cmd)
	cmd.Flags().Lookup("namespace").Hidden = true
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		return o.completeSubject(cmd, append([]string{"node"}, args...), typed)
	}
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 1 && !strings.Contains(args[0], "/") {
			args = []string{"node", args[0]}
		}
		about, err := o.parseSubject(args)
		if err != nil || about.node == "" {
			return usageErrorf("name one node")
		}
		client, _, err := o.newClient()
		if err == nil {
			err = run(Target{client, about.node})
		}
		if err != nil {
			return &ExitError{exitNoAnswer, err}
		}
		return nil
	}
	return cmd
}
