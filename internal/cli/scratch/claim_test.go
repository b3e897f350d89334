package scratch

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestClassWhoseClaimsShareADirectoryIsRefused(t *testing.T) {
	for parameter, isSafe := range map[string]bool{
		"server=nas":                       true,
		"subDir=":                          true,
		"subDir=k8s":                       false,
		"subdir=${pvc.metadata.namespace}": false,
		"subDir=${pvc.metadata.namespace}/${pvc.metadata.name}":                 true,
		"subDir=${pv.metadata.name}":                                            true,
		"pathPattern=${.PVC.namespace}/${.PVC.annotations.nfs.io/storage-path}": false,
		"pathPattern=${.PVC.namespace}-${.PVC.name}":                            true,
		"shareName=team": false,
	} {
		key, value, _ := strings.Cut(parameter, "=")
		if err := CheckOwnDirectory(&storagev1.StorageClass{Parameters: map[string]string{key: value}}); (err == nil) != isSafe {
			t.Errorf("%s: %v", parameter, err)
		}
	}
}

func TestVolumeThatWasNotEmptyOutlastsEachCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := fakeapi.New(
			&v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "scratch"}, Spec: v1.PersistentVolumeClaimSpec{VolumeName: "pv"}},
			&v1.PersistentVolume{
				ObjectMeta: metav1.ObjectMeta{Name: "pv", Annotations: map[string]string{volumehelpers.AnnDynamicallyProvisioned: "nfs"}},
				Spec:       v1.PersistentVolumeSpec{ClaimRef: &v1.ObjectReference{Namespace: "shop", Name: "scratch"}, PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete},
			})
		claim := Claim{Client: api, Namespace: "shop", Name: "scratch"}

		_, keepErr := claim.KeepVolume(t.Context())
		err := errors.Join(keepErr, claim.Remove(t.Context(), statuscmd.Progress{Out: io.Discard, Timeout: time.Minute}))

		policy := fakeapi.Get[v1.PersistentVolume](api, "", "pv").Spec.PersistentVolumeReclaimPolicy
		if err != nil || policy != v1.PersistentVolumeReclaimRetain || len(fakeapi.List[v1.PersistentVolumeClaim](api)) > 0 {
			t.Errorf("%v; the volume has the policy %s", err, policy)
		}
	})
}
