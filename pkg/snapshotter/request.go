package snapshotter

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/csirequest"
)

// annotationRequest on a content has the request of a call that may have created a snapshot.
const annotationRequest = "ha-sidecar.io/snapshot-request"

// requestVersion is the version of the format of annotationRequest.
const requestVersion = 1

// request is the part of a call that the class and the flags decide, which may change before the call is repeated.
type request struct {
	Version    int               `json:"version"`
	Name       string            `json:"name"`
	Parameters map[string]string `json:"parameters,omitempty"`
}

func recordedRequest(c *content) (req request, err error) {
	if json.Unmarshal([]byte(c.Annotations[annotationRequest]), &req) != nil || req.Version != requestVersion || req.Name == "" {
		return req, fmt.Errorf("annotation %s is damaged, or from a newer version: remove it to repeat the call with the current class", annotationRequest)
	}
	return req, nil
}

// requestOf returns the recorded request of an uncertain call. Otherwise, or if external-snapshotter has made that call,
// it builds one.
func (r *reconciler) requestOf(c *content) (req request, err error) {
	if c.has(annotationRequest) && r.uncertain(c) {
		return recordedRequest(c)
	}
	cl, err := r.classOf(c)
	if err != nil {
		return req, err
	}
	if c.owner.UID == "" {
		return req, fmt.Errorf("the content does not have the UID of its %s, after which the snapshot is named: create the %[1]s instead of the content", r.owner)
	}
	req = request{Version: requestVersion, Name: r.snapshotName(c.owner.UID), Parameters: map[string]string{}}
	for _, key := range slices.Sorted(maps.Keys(cl.Parameters)) {
		switch name, reserved := strings.CutPrefix(key, csirequest.ParameterPrefix); {
		case !reserved:
			req.Parameters[key] = cl.Parameters[key]
		case !slices.Contains(secretParameters, strings.TrimSuffix(strings.TrimSuffix(name, "-name"), "-namespace")):
			return req, fmt.Errorf("%sClass %s has the unknown parameter %q, whose prefix is reserved: remove it", r.owner, cl.Name, key)
		}
	}
	if r.cfg.ExtraCreateMetadata {
		prefix := csirequest.ParameterPrefix + r.word()
		maps.Copy(req.Parameters, map[string]string{prefix + "/name": c.owner.Name, prefix + "/namespace": c.owner.Namespace, prefix + "content/name": c.Name})
	}
	return req, nil
}

// secretParameters begin the parameters of a class that are not for the driver. Either kind of class may have all.
var secretParameters = []string{"snapshotter-secret", "snapshotter-list-secret", "group-snapshotter-secret", "group-snapshotter-get-secret"}

func (r *reconciler) classOf(c *content) (*class, error) {
	obj, _, _ := r.classes.GetByKey(c.class) // stores do not fail
	switch cl, ok := obj.(*class); {
	case c.class == "":
		return nil, fmt.Errorf("the content names no %sClass: name one in a new %[1]s", r.owner)
	case !ok:
		return nil, fmt.Errorf("%sClass %s does not exist: create it", r.owner, c.class)
	case cl.Driver != r.cfg.DriverName:
		return nil, fmt.Errorf("%sClass %s is for driver %s, not for %s: name another in a new %[1]s", r.owner, c.class, cl.Driver, r.cfg.DriverName)
	default:
		return cl, nil
	}
}

// secrets reads the secret of create and delete. An abandoned content may have outlived its secret: then the call is
// made without one, and missing says why.
func (r *reconciler) secrets(ctx context.Context, c *content) (secrets map[string]string, missing, err error) {
	secrets, err = r.readSecret(ctx, r.secretOf(c))
	if r.abandoned(c) && csirequest.SecretGone(err) {
		return nil, err, nil
	}
	return secrets, nil, err
}

// pollSecrets reads the class's secret for checking a snapshot, or else that of create and delete, if it exists.
func (r *reconciler) pollSecrets(ctx context.Context, c *content) (map[string]string, error) {
	cl, _ := r.classOf(c) // a snapshot that exists does not need its class
	prefix := csirequest.ParameterPrefix + r.getSecret
	if cl == nil || cl.Parameters[prefix+"-name"]+cl.Parameters[prefix+"-namespace"] == "" {
		secrets, err := r.readSecret(ctx, r.secretOf(c))
		if csirequest.SecretGone(err) {
			return nil, nil // a content from a backup names the secret of another cluster
		}
		return secrets, err
	}
	namespaceTokens := map[string]string{r.word() + "content.name": c.Name, r.word() + ".namespace": c.owner.Namespace}
	nameTokens := maps.Clone(namespaceTokens)
	nameTokens[r.word()+".name"] = c.owner.Name
	ref, problem := csirequest.ResolveSecret(
		csirequest.Template{Text: cl.Parameters[prefix+"-name"], Tokens: nameTokens},
		csirequest.Template{Text: cl.Parameters[prefix+"-namespace"], Tokens: namespaceTokens})
	if problem != nil {
		return nil, fmt.Errorf("%sClass %s, parameter %s-%s: %w", r.owner, cl.Name, prefix, problem.Part, problem)
	}
	return r.readSecret(ctx, ref)
}

func (r *reconciler) readSecret(ctx context.Context, ref *v1.SecretReference) (map[string]string, error) {
	return csirequest.ReadSecret(ctx, r.cfg.Client, r.cfg.Timeout, ref)
}

// explainMissing adds to the error of a call that it was made without its secret.
func explainMissing(err, missing error) error {
	if missing == nil {
		return err
	}
	return fmt.Errorf("%w; the driver was called without its secret: %v", err, missing) //nolint:errorlint // only the call's error is classified
}
