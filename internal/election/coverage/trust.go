package coverage

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/sets"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	rbacclient "k8s.io/client-go/kubernetes/typed/rbac/v1"
	"k8s.io/component-helpers/auth/rbac/validation"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Every editor of a namespace can write Leases and run pods there, so neither proves anything. Only an administrator
// of the cluster can let a ServiceAccount write the storage objects of all namespaces, as every ha-sidecar does.

// LeasePrefix starts the name of each installation's Lease.
const LeasePrefix = "ha-sidecar-"

// IsCandidate reports whether a Lease is named like an installation's. The node controller is none: it has no driver
// and no status.
func IsCandidate(name string) bool {
	return strings.HasPrefix(name, LeasePrefix) && name != LeasePrefix+"nodecontroller"
}

// TrustedNamespaces are those whose Leases count. The zero value has all: to ignore a real sidecar is the greater harm.
type TrustedNamespaces struct{ only sets.Set[string] }

// Has reports whether the Leases of a namespace count.
func (n TrustedNamespaces) Has(namespace string) bool {
	return n.only.Len() == 0 || n.only.HasAny(namespace, metav1.NamespaceAll)
}

// ReadTrusted returns the namespaces that have a ServiceAccount with storage rights. If one of wanted has none, it adds those
// in which the pods of such accounts hold their elections. A cluster without any such account does not use RBAC. There,
// and with an error, all namespaces count.
func ReadTrusted(ctx context.Context, rbac rbacclient.RbacV1Interface, core coreclient.PodsGetter, wanted []string) (TrustedNamespaces, error) {
	accounts, err := storageAccounts(ctx, rbac)
	if err != nil {
		return TrustedNamespaces{}, err
	}
	trusted := TrustedNamespaces{only: sets.New[string]()}
	for a := range accounts {
		trusted.only.Insert(a.namespace)
	}
	if !slices.ContainsFunc(wanted, func(namespace string) bool { return !trusted.Has(namespace) }) {
		return trusted, nil
	}
	for a := range accounts {
		elsewhere, err := a.electionNamespaces(ctx, core)
		if err != nil {
			return TrustedNamespaces{}, err
		}
		trusted.only.Insert(elsewhere...)
	}
	return trusted, nil
}

// storageRights has one right of each controller that can run alone, in every version.
var storageRights = []rbacv1.PolicyRule{
	{Verbs: []string{"patch"}, APIGroups: []string{""}, Resources: []string{"persistentvolumes"}},
	{Verbs: []string{"create"}, APIGroups: []string{""}, Resources: []string{"persistentvolumes"}},
	{Verbs: []string{"patch"}, APIGroups: []string{""}, Resources: []string{"persistentvolumeclaims/status"}},
	{Verbs: []string{"patch"}, APIGroups: []string{"snapshot.storage.k8s.io"}, Resources: []string{"volumesnapshotcontents"}},
}

// account is a ServiceAccount. An empty field stands for all.
type account struct{ namespace, name string }

func storageAccounts(ctx context.Context, rbac rbacclient.RbacV1Interface) (sets.Set[account], error) {
	roles, err := rbac.ClusterRoles().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing ClusterRoles: %w", err)
	}
	storageRoles := sets.New[string]()
	for _, role := range roles.Items {
		if _, lacking := validation.Covers(role.Rules, storageRights); len(lacking) < len(storageRights) {
			storageRoles.Insert(role.Name)
		}
	}
	bindings, err := rbac.ClusterRoleBindings().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing ClusterRoleBindings: %w", err)
	}
	accounts := sets.New[account]()
	for _, binding := range bindings.Items {
		for _, subject := range binding.Subjects {
			if a, ok := accountOf(subject); ok && storageRoles.Has(binding.RoleRef.Name) {
				accounts.Insert(a)
			}
		}
	}
	return accounts, nil
}

// accountOf also knows the user and the groups as which a ServiceAccount authenticates.
func accountOf(subject rbacv1.Subject) (account, bool) {
	switch subject.Kind {
	case rbacv1.UserKind:
		rest, ok := strings.CutPrefix(subject.Name, "system:serviceaccount:")
		namespace, name, _ := strings.Cut(rest, ":")
		return account{namespace, name}, ok
	case rbacv1.GroupKind:
		if subject.Name == "system:serviceaccounts" || subject.Name == "system:authenticated" {
			return account{}, true
		}
		namespace, ok := strings.CutPrefix(subject.Name, "system:serviceaccounts:")
		return account{namespace: namespace}, ok
	}
	return account{subject.Namespace, subject.Name}, true
}

var electionFlag = regexp.MustCompile(`-leader[-_]election[-_]namespace[= ]["']?([a-z0-9-]+)`)

// electionNamespaces returns the namespaces that the account's pods name for their Leases.
func (a account) electionNamespaces(ctx context.Context, core coreclient.PodsGetter) (namespaces []string, err error) {
	var options metav1.ListOptions
	if a.name != "" {
		options.FieldSelector = fields.OneTermEqualSelector("spec.serviceAccountName", a.name).String()
	}
	pods, err := core.Pods(a.namespace).List(ctx, options)
	if apierrors.IsForbidden(err) {
		return nil, nil // a user of status sees only ha-sidecar's pods
	} else if err != nil {
		return nil, fmt.Errorf("listing the pods of namespace %s: %w", a.namespace, err)
	}
	for _, pod := range pods.Items {
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			for _, found := range electionFlag.FindAllStringSubmatch(CommandLine(c), -1) {
				namespaces = append(namespaces, found[1])
			}
		}
	}
	return namespaces, nil
}

// CommandLine returns a container's command and arguments, with the values of its literal variables.
func CommandLine(c v1.Container) string {
	line := strings.Join(slices.Concat(c.Command, c.Args), " ")
	for _, env := range c.Env {
		line = strings.ReplaceAll(line, "$("+env.Name+")", env.Value)
	}
	return line
}

// maxNames bounds the list of Leases in a problem, in bytes.
const maxNames = 300

// Problem reports Leases that do not count, each given as NAMESPACE/NAME.
func Problem(ignored []string) status.Problem {
	names := text.Truncate(strings.Join(slices.Sorted(slices.Values(ignored)), ", "), maxNames)
	return status.Problem{
		Code: status.LeaseIgnored, Warning: true,
		Message: "ha-sidecar ignores Lease " + names + ", because no ServiceAccount of that namespace has the ClusterRoles of an ha-sidecar",
		Remedy:  "if no ha-sidecar uses the Lease, delete it; otherwise bind that one's ClusterRoles to a ServiceAccount in the Lease's namespace",
	}
}
