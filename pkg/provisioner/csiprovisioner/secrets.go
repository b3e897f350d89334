package csiprovisioner

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// Annotations of PersistentVolumes, as external-provisioner names them.
const (
	annotationDeletionSecretName      = "volume.kubernetes.io/provisioner-deletion-secret-name"      //nolint:gosec // a name, not a secret
	annotationDeletionSecretNamespace = "volume.kubernetes.io/provisioner-deletion-secret-namespace" //nolint:gosec // a name, not a secret
	annotationModifySecretName        = "volume.kubernetes.io/controller-modify-secret-name"         //nolint:gosec // a name, not a secret
	annotationModifySecretNamespace   = "volume.kubernetes.io/controller-modify-secret-namespace"    //nolint:gosec // a name, not a secret
)

// secretKind is one of the secrets that a class can name.
type secretKind struct {
	// what names the secret in errors.
	what string
	// These are the keys of the class parameters.
	name, namespace                     string
	deprecatedName, deprecatedNamespace string
}

func newSecretKind(what, parameter, deprecated string) secretKind {
	k := secretKind{what: what, name: parameterPrefix + parameter + "-name", namespace: parameterPrefix + parameter + "-namespace"}
	if deprecated != "" {
		k.deprecatedName, k.deprecatedNamespace = deprecated+"Name", deprecated+"Namespace"
	}
	return k
}

// String names the secret in a sentence.
func (k secretKind) String() string { return strings.TrimSpace(k.what + " secret") }

var (
	defaultSecret           = newSecretKind("", "secret", "")
	provisionerSecret       = newSecretKind("provisioner", "provisioner-secret", "csiProvisionerSecret")
	controllerPublishSecret = newSecretKind("controller publish", "controller-publish-secret", "csiControllerPublishSecret")
	nodeStageSecret         = newSecretKind("node stage", "node-stage-secret", "csiNodeStageSecret")
	nodePublishSecret       = newSecretKind("node publish", "node-publish-secret", "csiNodePublishSecret")
	controllerExpandSecret  = newSecretKind("controller expand", "controller-expand-secret", "")
	nodeExpandSecret        = newSecretKind("node expand", "node-expand-secret", "")
	controllerModifySecret  = newSecretKind("controller modify", "controller-modify-secret", "")

	secretKinds = []secretKind{
		defaultSecret, provisionerSecret, controllerPublishSecret, nodeStageSecret, nodePublishSecret,
		controllerExpandSecret, nodeExpandSecret, controllerModifySecret,
	}
)

// setSecretRefs resolves all secrets that the class names.
func setSecretRefs(in *intent, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass, pvName string) error {
	csiSource := in.Volume.Spec.CSI
	var modify *v1.SecretReference
	for _, s := range []struct {
		kind secretKind
		ref  **v1.SecretReference
	}{
		{provisionerSecret, &in.Secret},
		{controllerPublishSecret, &csiSource.ControllerPublishSecretRef},
		{nodeStageSecret, &csiSource.NodeStageSecretRef},
		{nodePublishSecret, &csiSource.NodePublishSecretRef},
		{controllerExpandSecret, &csiSource.ControllerExpandSecretRef},
		{nodeExpandSecret, &csiSource.NodeExpandSecretRef},
		{controllerModifySecret, &modify},
	} {
		ref, err := secretRef(class.Name, s.kind, class.Parameters, pvName, claim)
		if err != nil {
			return err
		}
		*s.ref = ref
	}
	annotations := in.Volume.Annotations
	// Without a secret the annotations are empty. If they were missing, external-provisioner would
	// fall back to the class.
	annotations[annotationDeletionSecretName], annotations[annotationDeletionSecretNamespace] = "", ""
	if in.Secret != nil {
		annotations[annotationDeletionSecretName], annotations[annotationDeletionSecretNamespace] = in.Secret.Name, in.Secret.Namespace
	}
	if modify != nil {
		annotations[annotationModifySecretName], annotations[annotationModifySecretNamespace] = modify.Name, modify.Namespace
	}
	return nil
}

// secretRef resolves a secret for one volume. It returns nil if the class names neither this secret
// nor a default one. claim is nil if it is no longer known.
func secretRef(class string, k secretKind, parameters map[string]string, pvName string, claim *v1.PersistentVolumeClaim) (*v1.SecretReference, error) {
	name, hasName, err := oneOf(class, parameters, k.name, k.deprecatedName)
	if err != nil {
		return nil, err
	}
	namespace, hasNamespace, err := oneOf(class, parameters, k.namespace, k.deprecatedNamespace)
	if err != nil {
		return nil, err
	}
	used := k
	if !hasName && !hasNamespace {
		used = defaultSecret
		name, hasName = parameters[used.name]
		namespace, hasNamespace = parameters[used.namespace]
	}
	switch {
	case !hasName && !hasNamespace:
		return nil, nil
	case name == "" || namespace == "":
		return nil, refuseClassf(class, "the %s needs both a name and a namespace: set the parameters %q and %q", used, used.name, used.namespace)
	}
	tokens := map[string]string{"pv.name": pvName}
	if claim != nil {
		tokens["pvc.namespace"] = claim.Namespace
	}
	namespace, err = expand(class, k, "namespace", namespace, tokens, validation.IsDNS1123Label)
	if err != nil {
		return nil, err
	}
	if claim != nil {
		tokens["pvc.name"] = claim.Name
		for key, value := range claim.Annotations {
			tokens["pvc.annotations['"+key+"']"] = value
		}
	}
	name, err = expand(class, k, "name", name, tokens, validation.IsDNS1123Subdomain)
	if err != nil {
		return nil, err
	}
	return &v1.SecretReference{Name: name, Namespace: namespace}, nil
}

// oneOf reads a parameter by its name or the deprecated one, not both.
func oneOf(class string, parameters map[string]string, key, deprecated string) (string, bool, error) {
	value, ok := parameters[key]
	old, isOld := parameters[deprecated]
	switch {
	case deprecated == "" || !isOld:
		return value, ok, nil
	case ok:
		return "", false, refuseClassf(class, "parameters %q and %q mean the same: keep only the first", key, deprecated)
	default:
		return old, true, nil
	}
}

// token matches the only valid use of $ in a template.
var token = regexp.MustCompile(`\$\{([^{}$]*)\}`)

// expand fills in a template and validates the result.
func expand(class string, k secretKind, what, template string, tokens map[string]string, check func(string) []string) (string, error) {
	var unknown []string
	value := token.ReplaceAllStringFunc(template, func(found string) string {
		value, ok := tokens[token.FindStringSubmatch(found)[1]]
		if !ok {
			unknown = append(unknown, found)
		}
		return value
	})
	switch {
	case what == "name" && onlyAnnotations(unknown):
		return "", fmt.Errorf("StorageClass %q: the %s of the %s, %q, is made of annotations that the claim does not have: %s: set them on the claim", class, what, k, template, strings.Join(unknown, ", "))
	case len(unknown) > 0:
		return "", refuseClassf(class, "the %s of the %s, %q, has tokens that cannot be resolved: %s; use one of %s", what, k, template, strings.Join(unknown, ", "), allowedTokens(what))
	case strings.Contains(token.ReplaceAllString(template, ""), "$"):
		return "", refuseClassf(class, "the %s of the %s, %q, has a $ that begins no token: write tokens as ${pv.name}", what, k, template)
	}
	if problems := check(value); len(problems) > 0 {
		return "", refuseClassf(class, "the %s of the %s, %q, resolves to %q, which is invalid: %s; correct it", what, k, template, value, problems[0])
	}
	return value, nil
}

// onlyAnnotations reports whether all of the tokens, at least one, are annotations. Those can still
// be added to the claim.
func onlyAnnotations(tokens []string) bool {
	for _, t := range tokens {
		if !strings.HasPrefix(t, "${pvc.annotations['") {
			return false
		}
	}
	return len(tokens) > 0
}

// allowedTokens lists the tokens of a template, for errors.
func allowedTokens(what string) string {
	if what == "namespace" {
		return "${pv.name} and ${pvc.namespace}"
	}
	return "${pv.name}, ${pvc.namespace}, ${pvc.name} and ${pvc.annotations['KEY']} with an annotation that the claim has"
}

// readSecret reads a secret from the API server. Secrets are never cached.
func (p *Provisioner) readSecret(ctx context.Context, ref *v1.SecretReference) (map[string]string, error) {
	if ref == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.Timeout)
	defer cancel()
	secret, err := p.cfg.Client.CoreV1().Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("secret %s/%s for the driver: %w: create it", ref.Namespace, ref.Name, errNoSecret)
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
