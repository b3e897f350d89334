package csiprovisioner

import (
	"maps"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestDriverGetsTheNamesOnlyIfAParameterAsksForThem(t *testing.T) {
	for _, c := range []struct {
		key, value string
		asks       bool
	}{
		{"subDir", "${pvc.metadata.name}", true},
		{"subdir", "k8s/${pvc.metadata.namespace}", true},
		{"shareName", "share-${pv.metadata.name}", true},
		{"subPathPattern", "${.PVC.namespace}/${.PVC.name}", true},
		{"subPathPattern", "${.PV.name}", true},
		{"pathPattern", "${.pvc.name}", true},
		{"volumeName", "{{.PVCNamespace}}", true},
		{"tagSpecification_1", "Name={{ .PVName | toUpper }}", true},
		{"comment", "{{ parameters.[csi.storage.k8s.io/pvc/name] }}", true},
		{"reuseAccessPoint", "true", true},
		{"reuseAccessPoint", "false", false},
		{"subDir", "pvc.metadata.name", false},
		{"subDir", "${pod.metadata.name}", false},
		{"tagSpecification_1", "day={{ .Date }}", false},
	} {
		parameters := map[string]string{c.key: c.value}
		want := maps.Clone(parameters)
		if c.asks {
			want[csirequest.ParameterClaimName] = "data"
			want[csirequest.ParameterClaimNamespace] = "ns"
			want[csirequest.ParameterVolumeName] = "pvc-uid-1"
		}

		f := newFixture(t, nil)
		f.succeeds(options(claim(), class(parameters)))
		if diff := cmp.Diff(want, f.driver.created[0].Parameters); diff != "" {
			t.Errorf("CreateVolume with %v (-want +got):\n%s", parameters, diff)
		}

		driver := &fakeCapacity{}
		if _, err := f.p.HasCapacity(t.Context(), driver, claim(), class(parameters), nil); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, driver.asked.GetParameters()); diff != "" {
			t.Errorf("GetCapacity with %v (-want +got):\n%s", parameters, diff)
		}
	}
}

func TestTemplatesOfSecretsAskForNoNames(t *testing.T) {
	for _, keys := range [][2]string{
		{"csi.storage.k8s.io/node-publish-secret-name", "csi.storage.k8s.io/node-publish-secret-namespace"},
		{"csiNodePublishSecretName", "csiNodePublishSecretNamespace"},
	} {
		f := newFixture(t, nil)
		f.succeeds(options(claim(), class(map[string]string{keys[0]: "${pv.name}-${pvc.name}", keys[1]: "${pvc.namespace}"})))
		if got := f.driver.created[0].Parameters; got[csirequest.ParameterClaimName] != "" {
			t.Errorf("the driver got %v", got)
		}
	}
}

func TestUnansweredRequestWithoutNamesIsRepeatedUnchanged(t *testing.T) {
	for _, abandoned := range []bool{false, true} {
		f := newFixture(t, nil)
		o := options(claim(), class(map[string]string{"subDir": "${pvc.metadata.name}"}))
		f.client.Add(o.StorageClass)
		recorded, err := f.p.buildIntent(t.Context(), nil, o)
		if err != nil {
			t.Fatal(err)
		}
		recorded.Request.Parameters = maps.Clone(o.StorageClass.Parameters)
		if err := f.p.begin(t.Context(), nil, recorded); err != nil {
			t.Fatal(err)
		}
		f.restart()

		o.Abandoned = abandoned
		f.driver.failWith(answered(codes.DeadlineExceeded))
		f.fails(o, provisioner.ProvisioningInBackground, codes.DeadlineExceeded.String())
		f.driver.create = nil
		f.succeeds(o)
		for _, req := range f.driver.created {
			if !proto.Equal(req, recorded.Request) {
				t.Errorf("abandoned %v: sent %v, recorded %v", abandoned, req, recorded.Request)
			}
		}
	}
}

func TestDirectoryThatClaimsShareForLackOfNamesIsNotDeleted(t *testing.T) {
	for directory, deletions := range map[string]int{
		"${pvc.metadata.name}": 0, "${pvc.metadata.namespace}/x": 0, "x-${pv.metadata.name}": 0, "$x": 1,
	} {
		runInBubble(t, directory, func(t *testing.T) {
			c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(nil), claim())
			c.advance(time.Second)
			fakeapi.Edit(c.client, "", "pvc-uid-1", func(pv *v1.PersistentVolume) {
				pv.Spec.CSI.VolumeHandle = "server#share#" + directory + "#pvc-uid-1#"
			})
			c.deleteClaim()
			c.setReleased(fakeapi.Get[v1.PersistentVolume](c.client, "", "pvc-uid-1"))

			events := c.advance(time.Minute)
			c.wantCalls(1, deletions)
			if deletions == 0 {
				wantEvent(t, events, "other claims may share its directory")
			}
		})
	}
}
