package confirmoff

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// withTwoPodsOnADisk has two pods of a ReplicaSet on one ext4 volume, and a second node that could run them.
func withTwoPodsOnADisk(mode v1.PersistentVolumeAccessMode, attaches bool, claimAnnotations map[string]string) *fakeapi.Server {
	api := silentNode()
	fakeapi.Delete[v1.Pod](api, "shop", "db")
	api.Add(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}})
	api.Add(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}})
	api.Add(&storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: "disks"}, Spec: storagev1.CSIDriverSpec{AttachRequired: &attaches}})
	api.Add(&v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", Annotations: claimAnnotations}, Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"},
	})
	api.Add(&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Spec: v1.PersistentVolumeSpec{
		AccessModes: []v1.PersistentVolumeAccessMode{mode}, ClaimRef: &v1.ObjectReference{Namespace: "shop", Name: "data"},
		PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: "disks", VolumeHandle: "1", FSType: "ext4"}},
	}})
	for _, name := range []string{"a", "b"} {
		api.Add(&v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name), OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Controller: new(true)}}},
			Spec: v1.PodSpec{NodeName: "n1", Volumes: []v1.Volume{
				{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}},
			}},
		})
	}
	return api
}

func TestPreviewShowsWhatFailoverWouldRefuse(t *testing.T) {
	const sharedDisk, optedOut = "is a shared disk", "is opted out"
	for name, c := range map[string]struct {
		mode        v1.PersistentVolumeAccessMode
		attaches    bool
		annotations map[string]string
		want        string
	}{
		"an attached disk":           {v1.ReadWriteOnce, true, nil, ""},
		"a disk without attachments": {v1.ReadWriteOnce, false, nil, sharedDisk},
		"a disk for many nodes":      {v1.ReadWriteMany, true, nil, sharedDisk},
		"a declared share":           {v1.ReadWriteMany, true, map[string]string{volume.AnnotationNetworkFilesystem: "true"}, ""},
		"a claim that has opted out": {v1.ReadWriteOnce, true, map[string]string{volume.ScopeKey: "disabled"}, optedOut},
	} {
		synctest.Test(t, func(t *testing.T) {
			out, err := confirm(t, withTwoPodsOnADisk(c.mode, c.attaches, c.annotations), "n1\n", true)
			if isRefused := err != nil; isRefused != (c.want == sharedDisk) || strings.Contains(out, "could not be checked") {
				t.Errorf("%s: %v\n%s", name, err, out)
			}
			for _, warning := range []string{sharedDisk, optedOut} {
				if strings.Contains(out, warning) != (warning == c.want) {
					t.Errorf("%s: want the warning %q alone:\n%s", name, c.want, out)
				}
			}
		})
	}
}

func TestPreviewSaysThatAnOptOutCouldNotBeRead(t *testing.T) {
	for _, resource := range []string{"namespaces", "statefulsets", "persistentvolumeclaims"} {
		synctest.Test(t, func(t *testing.T) {
			api := withTwoPodsOnADisk(v1.ReadWriteOnce, true, nil)
			fakeapi.Edit(api, "shop", "a", func(pod *v1.Pod) {
				pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db", Controller: new(true)}}
			})
			api.PrependReactor("get", resource, func(clienttesting.Action) (bool, runtime.Object, error) {
				return true, nil, errors.New(resource + " is forbidden")
			})
			out, err := confirm(t, api, "n1\n", true)
			if err != nil || !strings.Contains(out, `could not be checked fully: "`+resource) {
				t.Errorf("%s: %v\n%s", resource, err, out)
			}
		})
	}
}

func TestConfirmationThatLosesDataIsRefusedUntilThePrecautionIsTaken(t *testing.T) {
	retain := func(api *fakeapi.Server) {
		fakeapi.Edit(api, "", "pv", func(pv *v1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
		})
	}
	terminating := func(meta *metav1.ObjectMeta) {
		meta.DeletionTimestamp = new(metav1.Now())
		meta.Finalizers = []string{"kubernetes.io/protection"}
	}
	editPods := func(api *fakeapi.Server, edit func(*v1.Pod)) {
		fakeapi.Edit(api, "shop", "a", edit)
		fakeapi.Edit(api, "shop", "b", edit)
	}
	setOf := func(replicas int32) *appsv1.StatefulSet {
		return &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}, Spec: appsv1.StatefulSetSpec{Replicas: &replicas}}
	}

	for name, c := range map[string]struct {
		mode             v1.PersistentVolumeAccessMode
		risk, precaution func(*fakeapi.Server)
		want             string
	}{
		"a terminating claim": {v1.ReadWriteOnce, func(api *fakeapi.Server) {
			fakeapi.Edit(api, "shop", "data", func(claim *v1.PersistentVolumeClaim) { terminating(&claim.ObjectMeta) })
		}, retain, "PersistentVolume pv to Retain"},
		"a terminating volume": {v1.ReadWriteOnce, func(api *fakeapi.Server) {
			fakeapi.Edit(api, "", "pv", func(pv *v1.PersistentVolume) { terminating(&pv.ObjectMeta) })
		}, retain, "PersistentVolume pv to Retain"},
		"a terminating claim whose volume cannot be read": {v1.ReadWriteOnce, func(api *fakeapi.Server) {
			fakeapi.Edit(api, "shop", "data", func(claim *v1.PersistentVolumeClaim) { terminating(&claim.ObjectMeta) })
			api.Special = func(a clienttesting.Action) (bool, runtime.Object, error) {
				return a.GetResource().Resource == "persistentvolumes", nil, errors.New("timeout")
			}
		}, func(api *fakeapi.Server) {
			api.Special = nil
			retain(api)
		}, "PersistentVolume pv to Retain"},
		"a disk of a StatefulSet that is gone": {v1.ReadWriteMany, func(api *fakeapi.Server) {
			editPods(api, func(pod *v1.Pod) {
				pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", Controller: new(true)}}
				terminating(&pod.ObjectMeta)
			})
		}, func(api *fakeapi.Server) {
			fakeapi.Edit(api, "shop", "a", func(pod *v1.Pod) { pod.Finalizers = nil })
			fakeapi.Delete[v1.Pod](api, "shop", "a")
		}, "kubectl delete pod --force -n shop a"},
		"a disk that a Deployment shares": {v1.ReadWriteMany, func(*fakeapi.Server) {}, func(api *fakeapi.Server) {
			editPods(api, func(pod *v1.Pod) { terminating(&pod.ObjectMeta) })
		}, "PersistentVolume pv to zero"},
		"a disk that a StatefulSet shares": {v1.ReadWriteMany, func(api *fakeapi.Server) {
			api.Add(setOf(2))
			editPods(api, func(pod *v1.Pod) {
				pod.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", Controller: new(true)}}
			})
		}, func(api *fakeapi.Server) {
			fakeapi.Edit(api, "shop", "db", func(set *appsv1.StatefulSet) { set.Spec = setOf(0).Spec })
		}, "PersistentVolume pv to zero"},
	} {
		synctest.Test(t, func(t *testing.T) {
			api := withTwoPodsOnADisk(c.mode, true, nil)
			isTainted := func() bool {
				return len(fakeapi.Get[v1.Node](api, "", "n1").Spec.Taints) > len(fakeapi.Get[v1.Node](silentNode(), "", "n1").Spec.Taints)
			}

			c.risk(api)
			if out, err := confirm(t, api, "n1\n", false); err == nil || !strings.Contains(err.Error(), c.want) || isTainted() {
				t.Errorf("%s: %v, tainted %v\n%s", name, err, isTainted(), out)
			}

			c.precaution(api)
			if out, err := confirm(t, api, "n1\n", false); err != nil || !isTainted() {
				t.Errorf("%s, after the precaution: %v\n%s", name, err, out)
			}
		})
	}
}
