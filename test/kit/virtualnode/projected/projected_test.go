package projected

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

var (
	meta = metav1.ObjectMeta{Namespace: "ns", Name: "x", UID: "uid"}
	ref  = v1.LocalObjectReference{Name: "x"}
	t0   = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
)

func newVolume(t *testing.T, client *fake.Clientset, source v1.VolumeProjection) *Volume {
	return &Volume{Client: client, Dir: t.TempDir(), Source: &v1.ProjectedVolumeSource{Sources: []v1.VolumeProjection{source}}}
}

// check syncs, and compares the files followed by the error.
func check(t *testing.T, v *Volume, pod *v1.Pod, after time.Duration, want string) {
	t.Helper()
	err, got, dir := v.Sync(t.Context(), pod, t0.Add(after)), "", os.DirFS(v.Dir)
	fs.WalkDir(dir, ".", func(path string, entry fs.DirEntry, _ error) error {
		if content, err := fs.ReadFile(dir, path); err == nil {
			info, _ := entry.Info()
			got += fmt.Sprintf("%s %o %s; ", path, info.Mode(), content)
		}
		return nil
	})
	if got += fmt.Sprint(err); !strings.HasPrefix(got, want) {
		t.Errorf("after %v: %q, want %q", after, got, want)
	}
}

func TestSources(t *testing.T) {
	client := fake.NewClientset(&v1.Secret{ObjectMeta: meta, Data: map[string][]byte{"a": []byte("1"), "b": []byte("2")}})
	items := []v1.KeyToPath{{Key: "a", Path: "deep/a", Mode: new(int32(0o400))}, {Key: "c", Path: "c"}}
	for want, source := range map[string]v1.VolumeProjection{
		"a 644 1; b 644 2; <nil>":  {Secret: &v1.SecretProjection{LocalObjectReference: ref}},
		"deep/a 400 1; <nil>":      {Secret: &v1.SecretProjection{LocalObjectReference: ref, Items: items, Optional: new(true)}},
		"Secret x has no key c":    {Secret: &v1.SecretProjection{LocalObjectReference: ref, Items: items}},
		"reading ConfigMap x":      {ConfigMap: &v1.ConfigMapProjection{LocalObjectReference: ref}},
		"<nil>":                    {ConfigMap: &v1.ConfigMapProjection{LocalObjectReference: ref, Optional: new(true)}},
		"file f: resourceFieldRef": {DownwardAPI: &v1.DownwardAPIProjection{Items: []v1.DownwardAPIVolumeFile{{Path: "f"}}}},
		"clusterTrustBundle":       {ClusterTrustBundle: &v1.ClusterTrustBundleProjection{}},
	} {
		check(t, newVolume(t, client, source), &v1.Pod{ObjectMeta: meta}, 0, want)
	}
}

func TestConfigMapIsRefreshed(t *testing.T) {
	pod, client := &v1.Pod{ObjectMeta: meta}, fake.NewClientset(&v1.ConfigMap{ObjectMeta: meta, Data: map[string]string{"a": "1", "b": "2"}})
	v := newVolume(t, client, v1.VolumeProjection{ConfigMap: &v1.ConfigMapProjection{LocalObjectReference: ref}})
	check(t, v, pod, 0, "a 644 1; b 644 2; <nil>")
	v.Client = fake.NewClientset(&v1.ConfigMap{ObjectMeta: meta, BinaryData: map[string][]byte{"a": []byte("3")}})
	check(t, v, pod, time.Second, "a 644 1; b 644 2; <nil>")
	check(t, v, pod, time.Minute, "a 644 3; <nil>")
	v.Client = fake.NewClientset()
	check(t, v, pod, time.Hour, "a 644 3; reading ConfigMap x")
}

func TestLabelsAreRefreshedAtOnce(t *testing.T) {
	pod := &v1.Pod{}
	v := newVolume(t, nil, v1.VolumeProjection{DownwardAPI: &v1.DownwardAPIProjection{Items: []v1.DownwardAPIVolumeFile{
		{Path: "labels", FieldRef: &v1.ObjectFieldSelector{FieldPath: "metadata.labels"}},
	}}})
	check(t, v, pod, 0, "labels 644 ; <nil>")
	pod.Labels = map[string]string{"b": "2", "a": "1"}
	check(t, v, pod, 0, "labels 644 a=\"1\"\nb=\"2\"; <nil>")
}

func TestTokenIsRenewedBeforeItExpires(t *testing.T) {
	pod, client, issued := &v1.Pod{ObjectMeta: meta}, fake.NewClientset(), 0
	client.PrependReactor("create", "serviceaccounts", func(action clienttesting.Action) (bool, runtime.Object, error) {
		request := action.(clienttesting.CreateAction).GetObject().(*authenticationv1.TokenRequest)
		issued++
		request.Status.Token = fmt.Sprintf("%s%s%d", request.Spec.BoundObjectRef.UID, request.Spec.Audiences, issued)
		request.Status.ExpirationTimestamp.Time = t0.Add(time.Hour)
		return true, request, nil
	})
	v := newVolume(t, client, v1.VolumeProjection{ServiceAccountToken: &v1.ServiceAccountTokenProjection{Path: "token", Audience: "app"}})
	check(t, v, pod, 0, "token 644 uid[app]1; <nil>")
	check(t, v, pod, 47*time.Minute, "token 644 uid[app]1; <nil>")
	check(t, v, pod, 48*time.Minute, "token 644 uid[app]2; <nil>")
}
