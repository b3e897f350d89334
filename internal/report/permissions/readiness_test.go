package permissions

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// startReadiness checks the rights of all sidecar controllers. denied is one request, such as "patch pods/status".
func startReadiness(t *testing.T, denied *atomic.Pointer[string]) (*Readiness, *fake.Clientset) {
	r, client := NewReadiness(), &fake.Clientset{}
	client.AddReactor("create", "selfsubjectaccessreviews", func(action clienttesting.Action) (bool, runtime.Object, error) {
		review := action.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
		a := review.Spec.ResourceAttributes
		review.Status.Allowed = strings.TrimSuffix(a.Verb+" "+a.Resource+"/"+a.Subresource, "/") != *denied.Load()
		return true, review, nil
	})
	go r.Run(t.Context(), client, "csi", slices.Concat(Provisioner, Attacher, Resizer, Snapshotter, Health, Leases([]string{"a"})))
	synctest.Wait()
	return r, client
}

func TestOnlyEssentialRightsDecideReadiness(t *testing.T) {
	for request, ready := range map[string]bool{
		"update configmaps": false, "create persistentvolumes": false, "patch volumeattachments/status": false,
		"patch persistentvolumeclaims/status": false, "list volumesnapshotcontents": false, "update leases": false,
		"list events": true, "get volumesnapshots": true, "list volumeattributesclasses": true,
	} {
		synctest.Test(t, func(t *testing.T) {
			var denied atomic.Pointer[string]
			denied.Store(&request)
			if r, _ := startReadiness(t, &denied); (r.Ready() == nil) != ready {
				t.Errorf("without %s, Ready() = %v", request, r.Ready())
			}
		})
	}
}

func TestReadinessFollowsTheRolesAndCostsNothingAtRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var denied atomic.Pointer[string]
		denied.Store(new("update configmaps"))
		r, client := startReadiness(t, &denied)
		denied.Store(new(""))
		time.Sleep(2 * recheckInterval)
		client.ClearActions()
		if time.Sleep(time.Hour); r.Ready() != nil || len(client.Actions()) > 0 {
			t.Fatalf("an hour after the grant: %v, %d reviews", r.Ready(), len(client.Actions()))
		}
		denied.Store(new("update configmaps"))
		r.Recheck()
		synctest.Wait()
		if err := r.Ready(); err == nil || !strings.Contains(err.Error(), "may not update configmaps in csi") {
			t.Errorf("after a forbidden request, Ready() = %v", err)
		}
	})
}
