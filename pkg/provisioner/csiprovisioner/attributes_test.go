package csiprovisioner

import (
	"testing"

	storagev1beta1 "k8s.io/api/storage/v1beta1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
)

// Kubernetes 1.31 to 1.33 serve VolumeAttributesClasses only as v1beta1.
func TestAttributesClassOfTheBetaAPI(t *testing.T) {
	f := newFixture(t, nil)
	f.caps.Modify = true
	o := options(claim(gold), class(nil))
	f.fails(o, provisioner.ProvisioningNoChange, "does not exist")
	missing := f.p.Dependencies(t.Context()).OfClaim(o)
	f.client.Add(&storagev1beta1.VolumeAttributesClass{ObjectMeta: metav1.ObjectMeta{Name: "gold"}, DriverName: testDriver, Parameters: map[string]string{"iops": "9"}})
	if f.p.Dependencies(t.Context()).OfClaim(o) == missing {
		t.Error("creating the class does not end the claim's backoff")
	}
	if pv := f.succeeds(o); *pv.Spec.VolumeAttributesClassName != "gold" || f.driver.created[0].MutableParameters["iops"] != "9" {
		t.Errorf("PersistentVolume %+v of request %v", pv.Spec, f.driver.created[0])
	}
}
