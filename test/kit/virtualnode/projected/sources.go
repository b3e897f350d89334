package projected

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

// files are the content of a volume, by path.
type files map[string]file

type file struct {
	content []byte
	mode    *int32 // nil for the volume's default
}

type token struct {
	value string
	renew time.Time
}

// read adds the files of one source to out.
func (v *Volume) read(ctx context.Context, pod *v1.Pod, source v1.VolumeProjection, now time.Time, out files) error {
	switch {
	case source.ConfigMap != nil:
		s, data := source.ConfigMap, map[string][]byte{}
		object, err := v.Client.CoreV1().ConfigMaps(pod.Namespace).Get(ctx, s.Name, metav1.GetOptions{})
		if err != nil {
			return unlessOptional("ConfigMap "+s.Name, err, s.Optional)
		}
		maps.Copy(data, object.BinaryData)
		for key, value := range object.Data {
			data[key] = []byte(value)
		}
		return out.addKeys("ConfigMap "+s.Name, data, s.Items, s.Optional)
	case source.Secret != nil:
		s := source.Secret
		object, err := v.Client.CoreV1().Secrets(pod.Namespace).Get(ctx, s.Name, metav1.GetOptions{})
		if err != nil {
			return unlessOptional("Secret "+s.Name, err, s.Optional)
		}
		return out.addKeys("Secret "+s.Name, object.Data, s.Items, s.Optional)
	case source.DownwardAPI != nil:
		return out.addFields(pod, source.DownwardAPI.Items)
	case source.ServiceAccountToken != nil:
		value, err := v.token(ctx, pod, source.ServiceAccountToken, now)
		out[source.ServiceAccountToken.Path] = file{content: []byte(value)}
		return err
	}
	return errors.New("clusterTrustBundle and podCertificate are not supported: use configMap, secret, downwardAPI or serviceAccountToken")
}

func unlessOptional(object string, err error, optional *bool) error {
	if apierrors.IsNotFound(err) && ptr.Deref(optional, false) {
		return nil
	}
	return fmt.Errorf("reading %s: %w", object, err)
}

func (f files) addKeys(object string, data map[string][]byte, items []v1.KeyToPath, optional *bool) error {
	if len(items) == 0 {
		for key, value := range data {
			f[key] = file{content: value}
		}
	}
	for _, item := range items {
		if value, ok := data[item.Key]; ok {
			f[item.Path] = file{value, item.Mode}
		} else if !ptr.Deref(optional, false) {
			return fmt.Errorf("%s has no key %s: add the key, or make the source optional", object, item.Key)
		}
	}
	return nil
}

func (f files) addFields(pod *v1.Pod, items []v1.DownwardAPIVolumeFile) error {
	for _, item := range items {
		if item.FieldRef == nil {
			return fmt.Errorf("file %s: resourceFieldRef is not supported", item.Path)
		}
		value, err := Field(pod, item.FieldRef.FieldPath)
		if err != nil {
			return fmt.Errorf("file %s: %w", item.Path, err)
		}
		f[item.Path] = file{[]byte(value), item.Mode}
	}
	return nil
}

// token returns a token that is bound to the pod: a new one after 80% of the old one's lifetime.
func (v *Volume) token(ctx context.Context, pod *v1.Pod, s *v1.ServiceAccountTokenProjection, now time.Time) (string, error) {
	if t := v.tokens[s.Path]; now.Before(t.renew) {
		return t.value, nil
	}
	request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		ExpirationSeconds: s.ExpirationSeconds,
		BoundObjectRef:    &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID},
	}}
	if s.Audience != "" {
		request.Spec.Audiences = []string{s.Audience}
	}
	reply, err := v.Client.CoreV1().ServiceAccounts(pod.Namespace).CreateToken(ctx, pod.Spec.ServiceAccountName, request, metav1.CreateOptions{})
	if err != nil {
		return "", fmt.Errorf("requesting a token of ServiceAccount %s: %w", pod.Spec.ServiceAccountName, err)
	}
	if v.tokens == nil {
		v.tokens = map[string]token{}
	}
	v.tokens[s.Path] = token{reply.Status.Token, now.Add(reply.Status.ExpirationTimestamp.Sub(now) / 5 * 4)}
	return reply.Status.Token, nil
}

// Field returns the value of a fieldRef, for a file or a variable.
func Field(pod *v1.Pod, path string) (string, error) {
	switch path {
	case "metadata.name":
		return pod.Name, nil
	case "metadata.namespace":
		return pod.Namespace, nil
	case "metadata.uid":
		return string(pod.UID), nil
	case "spec.nodeName":
		return pod.Spec.NodeName, nil
	case "spec.serviceAccountName":
		return pod.Spec.ServiceAccountName, nil
	case "status.podIP", "status.podIPs":
		return pod.Status.PodIP, nil
	case "status.hostIP", "status.hostIPs":
		return pod.Status.HostIP, nil
	}
	name, key, one := strings.Cut(strings.TrimSuffix(path, "']"), "['")
	values, ok := map[string]map[string]string{"metadata.labels": pod.Labels, "metadata.annotations": pod.Annotations}[name]
	if !ok {
		return "", fmt.Errorf("field %s is not supported", path)
	}
	if one {
		return values[key], nil
	}
	var lines []string
	for _, key := range slices.Sorted(maps.Keys(values)) {
		lines = append(lines, fmt.Sprintf("%s=%q", key, values[key]))
	}
	return strings.Join(lines, "\n"), nil
}
