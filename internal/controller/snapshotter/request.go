package snapshotter

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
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
	err = json.Unmarshal([]byte(c.Annotations[annotationRequest]), &req)
	if err != nil || req.Version != requestVersion || req.Name == "" {
		return req, fmt.Errorf("annotation %s is damaged, or from a newer version: remove it to repeat the call with the current class", annotationRequest)
	}
	return req, nil
}

// requestOf returns the recorded request of an uncertain call. Otherwise, or if external-snapshotter has made that call,
// it builds one.
func (r *reconciler) requestOf(c *content) (req request, err error) {
	if !c.has(annotationRequest) || !r.uncertain(c) {
		return r.newRequest(c)
	}
	// Without the class, csi-snapshotter would not find the snapshot of a deleted content, and so keep it.
	if _, err := r.classOf(c); err != nil && c.DeletionTimestamp != nil {
		return req, err
	}
	return recordedRequest(c)
}

func (r *reconciler) newRequest(c *content) (req request, err error) {
	cl, err := r.classOf(c)
	if err != nil {
		return req, err
	}
	if c.owner.UID == "" {
		return req, fmt.Errorf("the content does not have the UID of its %s, after which the snapshot is named: create the %[1]s instead of the content", r.owner)
	}

	req = request{Version: requestVersion, Name: r.snapshotName(c.owner.UID), Parameters: map[string]string{}}
	for _, key := range slices.Sorted(maps.Keys(cl.Parameters)) {
		name, reserved := strings.CutPrefix(key, csirequest.ParameterPrefix)
		if !reserved {
			req.Parameters[key] = cl.Parameters[key]
			continue
		}

		// A reserved parameter names a secret, and is not sent to the driver.
		secret := strings.TrimSuffix(strings.TrimSuffix(name, "-name"), "-namespace")
		if !slices.Contains(secretParameters, secret) {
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
	default:
		return cl, nil
	}
}

// pollSecrets reads the class's secret for checking a snapshot. A member of a group has the group's secret instead.
func (r *reconciler) pollSecrets(ctx context.Context, c *content) (map[string]string, error) {
	if c.inGroup {
		return r.readSecret(ctx, r.secretOf(c))
	}
	if c.class == "" {
		return nil, nil
	}
	cl, err := r.classOf(c)
	if err != nil {
		return nil, err
	}

	prefix := csirequest.ParameterPrefix + r.getSecret
	if cl.Parameters[prefix+"-name"] == "" && cl.Parameters[prefix+"-namespace"] == "" {
		return nil, nil
	}
	tokens := map[string]string{r.word() + "content.name": c.Name}
	ref, problem := csirequest.ResolveSecret(
		csirequest.Template{Text: cl.Parameters[prefix+"-name"], Tokens: tokens},
		csirequest.Template{Text: cl.Parameters[prefix+"-namespace"], Tokens: tokens})
	if problem != nil {
		return nil, fmt.Errorf("%sClass %s, parameter %s-%s: %w", r.owner, cl.Name, prefix, problem.Part, problem)
	}
	return r.readSecret(ctx, ref)
}

func (r *reconciler) readSecret(ctx context.Context, ref *v1.SecretReference) (map[string]string, error) {
	return csirequest.ReadSecret(ctx, r.cfg.Client, r.cfg.Timeout, ref)
}
