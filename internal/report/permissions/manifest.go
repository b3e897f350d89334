package permissions

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"
)

// The first and the last line of a manifest, by which a user cuts it out of the log.
const (
	manifestBegin = "# BEGIN missing rights"
	manifestEnd   = "# END missing rights"
)

// Manifest returns the roles and bindings that give the process the rights which it lacks, or "" if it lacks none.
// namespace is that of the process.
func Manifest(ctx context.Context, client kubernetes.Interface, namespace string, rights []Right) (string, error) {
	denied, err := findDenied(ctx, client, namespace, rights)
	if err != nil {
		return "", fmt.Errorf("checking the permissions: %w", err)
	}
	if len(denied) == 0 {
		return "", nil
	}

	review, err := client.AuthenticationV1().SelfSubjectReviews().Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil {
		return "", fmt.Errorf("asking for the name of the own account: %w", err)
	}
	return grant(subjectOf(review.Status.UserInfo.Username), denied)
}

func subjectOf(user string) rbacv1.Subject {
	if account, isAccount := strings.CutPrefix(user, "system:serviceaccount:"); isAccount {
		namespace, name, _ := strings.Cut(account, ":")
		return rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: name}
	}
	return rbacv1.Subject{Kind: rbacv1.UserKind, APIGroup: rbacv1.GroupName, Name: user}
}

// grant returns a role and its binding for each namespace of the requests, and a ClusterRole for those without one.
func grant(subject rbacv1.Subject, requests []request) (string, error) {
	byNamespace := map[string][]request{}
	for _, r := range requests {
		byNamespace[r.attributes.Namespace] = append(byNamespace[r.attributes.Namespace], r)
	}

	lines := []string{manifestBegin}
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		kind := "Role"
		if namespace == "" {
			kind = "ClusterRole"
		}

		// A later manifest has only what is missing then. Under the same name it would withdraw what this one grants.
		sum := sha256.Sum256(fmt.Append(nil, subject, describe(byNamespace[namespace])))
		meta := metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprintf("ha-sidecar-%x", sum[:5]), Labels: map[string]string{"app.kubernetes.io/name": "ha-sidecar-rights"}}

		role := rbacv1.Role{TypeMeta: typeOf(kind), ObjectMeta: meta, Rules: rulesOf(byNamespace[namespace])}
		binding := rbacv1.RoleBinding{
			TypeMeta: typeOf(kind + "Binding"), ObjectMeta: meta,
			Subjects: []rbacv1.Subject{subject}, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: kind, Name: meta.Name},
		}
		for _, object := range []any{role, binding} {
			document, err := yaml.Marshal(object)
			if err != nil {
				return "", fmt.Errorf("encoding a role: %w", err)
			}
			lines = append(lines, "---", strings.TrimSpace(string(document)))
		}
	}
	return strings.Join(append(lines, manifestEnd, ""), "\n"), nil
}

func typeOf(kind string) metav1.TypeMeta {
	return metav1.TypeMeta{APIVersion: rbacv1.SchemeGroupVersion.String(), Kind: kind}
}

// rulesOf returns one rule for each resource, and for each object that a request names.
func rulesOf(requests []request) (rules []rbacv1.PolicyRule) {
	positions := map[[2]string]int{}
	for _, r := range requests {
		a, target := r.attributes, [2]string{r.right.Resource, r.right.Name}
		if _, known := positions[target]; !known {
			positions[target] = len(rules)
			rules = append(rules, rbacv1.PolicyRule{APIGroups: []string{a.Group}, Resources: []string{path.Join(a.Resource, a.Subresource)}, ResourceNames: strings.Fields(a.Name)})
		}

		if rule := &rules[positions[target]]; !slices.Contains(rule.Verbs, a.Verb) {
			rule.Verbs = append(rule.Verbs, a.Verb)
		}
	}
	return rules
}
