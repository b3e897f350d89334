package statuscmd

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/metadata"
)

const completionTimeout = 3 * time.Second

// completeSubject completes KIND/NAME, and KIND NAME.
func (o *options) completeSubject(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	kind, _, hasSlash := strings.Cut(typed, "/")
	prefix := kind + "/"
	switch {
	case len(args) == 0 && !hasSlash:
		return []string{"pod/", "sts/", "deploy/", "pvc/", "node/"}, cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
	case len(args) > 0:
		kind, prefix = strings.Join(args, "/"), ""
	}
	var names []string
	switch resource := resourceOf(kind); resource {
	case "pods", statefulSets, deployments, claims:
		names = o.listNames(cmd.Context(), resource, o.namespace(), prefix)
	case "nodes":
		names = o.listNames(cmd.Context(), "nodes", "", prefix)
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

func (o *options) completeNamespace(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	return o.listNames(cmd.Context(), "namespaces", "", ""), cobra.ShellCompDirectiveNoFileComp
}

func (o *options) completeContext(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	config, _ := o.kubeconfig.RawConfig() // empty after an error
	return slices.Sorted(maps.Keys(config.Contexts)), cobra.ShellCompDirectiveNoFileComp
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
	group := map[string]string{statefulSets: "apps", deployments: "apps"}[resource]
	list, err := client.Resource(schema.GroupVersionResource{Group: group, Version: "v1", Resource: resource}).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil
	}
	for _, item := range list.Items {
		names = append(names, prefix+item.Name)
	}
	return names
}
