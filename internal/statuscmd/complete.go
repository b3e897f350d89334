package statuscmd

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/metadata"
)

const completionTimeout = 3 * time.Second

func (o *options) completeSubject(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	switch {
	case len(args) > 0:
		return nil, cobra.ShellCompDirectiveNoFileComp
	case strings.HasPrefix(typed, "pod/"):
		namespace, _, _ := o.kubeconfig.Namespace()
		return o.listNames(cmd.Context(), "pods", namespace, "pod/"), cobra.ShellCompDirectiveNoFileComp
	case strings.HasPrefix(typed, "node/"):
		return o.listNames(cmd.Context(), "nodes", "", "node/"), cobra.ShellCompDirectiveNoFileComp
	}
	return []string{"pod/", "node/"}, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
}

func (o *options) completeNamespace(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	return o.listNames(cmd.Context(), "namespaces", "", ""), cobra.ShellCompDirectiveNoFileComp
}

// listNames returns nothing after an error, which a shell cannot show.
func (o *options) listNames(ctx context.Context, resource, namespace, prefix string) (names []string) {
	config, err := o.kubeconfig.ClientConfig()
	if err != nil {
		return nil
	}
	config.Timeout = completionTimeout
	client, err := metadata.NewForConfig(config)
	if err != nil {
		return nil
	}
	list, err := client.Resource(schema.GroupVersionResource{Version: "v1", Resource: resource}).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil
	}
	for _, item := range list.Items {
		names = append(names, prefix+item.Name)
	}
	return names
}
