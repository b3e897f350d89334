package csirequest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"
)

// These annotations of a PersistentVolume name the secret of ControllerModifyVolume, as in external-provisioner.
const (
	AnnotationModifySecretName      = "volume.kubernetes.io/controller-modify-secret-name"      //nolint:gosec // a name, not a secret
	AnnotationModifySecretNamespace = "volume.kubernetes.io/controller-modify-secret-namespace" //nolint:gosec // a name, not a secret
)

// ErrNoSecret is wrapped by the error of ReadSecret.
var ErrNoSecret = errors.New("the secret does not exist")

// ReadSecret reads a secret from the API server, unless ref is nil. The data is never cached or put in an error.
func ReadSecret(ctx context.Context, client kubernetes.Interface, timeout time.Duration, ref *v1.SecretReference) (map[string]string, error) {
	if ref == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	secret, err := client.CoreV1().Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("secret %s/%s for the driver: %w: create it", ref.Namespace, ref.Name, ErrNoSecret)
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("reading secret %s/%s for the driver: %w; allow get of secrets there (rbac.secretNamespaces in the chart)", ref.Namespace, ref.Name, err)
	case err != nil:
		return nil, fmt.Errorf("reading secret %s/%s for the driver: %w", ref.Namespace, ref.Name, err)
	}
	data := make(map[string]string, len(secret.Data))
	for key, value := range secret.Data {
		data[key] = string(value)
	}
	return data, nil
}

// SecretGone reports whether ReadSecret has failed as it does once the secret, or its Role, was deleted with their
// namespace. A deletion is then tried without the secret: a driver that needs one refuses.
func SecretGone(err error) bool { return errors.Is(err, ErrNoSecret) || apierrors.IsForbidden(err) }

// Template is the name or the namespace of a secret in a class, and the values of the tokens that it may use, at least one.
type Template struct {
	Text   string
	Tokens map[string]string
}

// TemplateError is a Template that cannot be resolved.
type TemplateError struct {
	// Part is "name" or "namespace".
	Part, Text string
	// Problem continues a sentence about the template.
	Problem string
	// Unknown are the tokens without a value, as they are written.
	Unknown []string
}

// Error implements error.
func (e *TemplateError) Error() string {
	return fmt.Sprintf("the %s of the secret, %q, %s", e.Part, e.Text, e.Problem)
}

// ResolveSecret fills in the templates of a secret, and validates the result.
func ResolveSecret(name, namespace Template) (ref *v1.SecretReference, problem *TemplateError) {
	ref = &v1.SecretReference{}
	if ref.Namespace, problem = namespace.expand("namespace", validation.IsDNS1123Label); problem != nil {
		return nil, problem
	}
	if ref.Name, problem = name.expand("name", validation.IsDNS1123Subdomain); problem != nil {
		return nil, problem
	}
	return ref, nil
}

// token matches the only valid use of $ in a template.
var token = regexp.MustCompile(`\$\{([^{}$]*)\}`)

func (t Template) expand(part string, check func(string) []string) (string, *TemplateError) {
	err := &TemplateError{Part: part, Text: t.Text}
	value := token.ReplaceAllStringFunc(t.Text, func(found string) string {
		value, ok := t.Tokens[token.FindStringSubmatch(found)[1]]
		if !ok {
			err.Unknown = append(err.Unknown, found)
		}
		return value
	})
	switch problems := check(value); {
	case len(err.Unknown) > 0:
		err.Problem = "has tokens that cannot be resolved: " + strings.Join(err.Unknown, ", ")
	case strings.Contains(token.ReplaceAllString(t.Text, ""), "$"):
		err.Problem = "has a $ that begins no token: write tokens as ${" + slices.Min(slices.Collect(maps.Keys(t.Tokens))) + "}"
	case len(problems) > 0:
		err.Problem = fmt.Sprintf("resolves to %q, which is invalid: %s; correct it", value, problems[0])
	default:
		return value, nil
	}
	return "", err
}
