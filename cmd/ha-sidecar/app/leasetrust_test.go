package app

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
)

const sidecarLease = "ha-sidecar-block-example-com"

// installRoles gives an account of each namespace what the chart does.
func (f *clusterFixture) installRoles(namespaces ...string) {
	for _, namespace := range namespaces {
		f.api.Add(&rbacv1.ClusterRole{
			ObjectMeta: named("", namespace),
			Rules:      []rbacv1.PolicyRule{{Verbs: []string{"patch"}, APIGroups: []string{""}, Resources: []string{"persistentvolumes"}}},
		}, &rbacv1.ClusterRoleBinding{
			ObjectMeta: named("", namespace), RoleRef: rbacv1.RoleRef{Name: namespace},
			Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: "ha-sidecar"}},
		})
	}
}

func (f *clusterFixture) failReadsOfRoles(err error) {
	f.api.SetFault(func(action clienttesting.Action) (before, after error) {
		if action.GetResource().Group == rbacv1.GroupName {
			return err, nil
		}
		return nil, nil
	})
}

func (f *clusterFixture) wantFailover(want bool) {
	f.t.Helper()
	f.hangNode()
	f.declareOff()
	f.wait(time.Minute)
	if f.podExists() == want {
		f.t.Errorf("want the pod moved: %v", want)
	}
}

func TestLeasesOfANamespacesEditorStopNoFailover(t *testing.T) {
	for _, lease := range []string{sidecarLease, clusterLease} {
		t.Run(lease, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newClusterFixture(t)
				f.installRoles("ours")
				f.keepRenewing("shop", lease)
				f.wait(time.Minute)
				f.keepRenewing("ours", clusterLease)
				f.start("--failover-mode=enforce")
				f.failReadsOfRoles(errors.New("etcd is slow"))
				f.wantFailover(true)
				f.wantEvents(1, "Warning LeaseIgnored")
				f.reporter.wantProblems(t, "LeaseIgnored?", "shop/"+lease, "delete it")
			})
		})
	}
}

func TestSidecarThatIsInstalledLaterCountsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newClusterFixture(t)
		f.installRoles("ours")
		f.start("--failover-mode=enforce")
		f.installRoles("vendor")
		f.keepRenewing("vendor", sidecarLease)
		f.wait(coverage.Interval)
		f.wantEvents(1, "DriverLeftToSidecar")
		f.wantFailover(false)
		f.wantEvents(0, "LeaseIgnored")
	})
}

func TestIgnoredLeaseCountsOnceItsNamespaceHasTheRoles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newClusterFixture(t)
		f.installRoles("ours")
		f.keepRenewing("vendor", sidecarLease)
		f.start("--failover-mode=enforce")
		f.installRoles("vendor")
		f.wait(time.Minute)
		f.wantFailover(false)
	})
}

func TestEveryLeaseCountsWithoutTheRightToReadRoles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newClusterFixture(t)
		f.installRoles("ours")
		f.start("--failover-mode=enforce")
		f.failReadsOfRoles(apierrors.NewForbidden(rbacv1.Resource("clusterroles"), "", errors.New("no role")))
		f.keepRenewing("vendor", sidecarLease)
		f.wantFailover(false)
	})
}

func TestRenewalInTheFutureExpiresLikeAnyOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, lease := newClusterFixture(t), renewedLease("vendor", sidecarLease)
		f.installRoles("ours", "vendor")
		lease.Spec.RenewTime.Time = time.Now().AddDate(1, 0, 0)
		f.api.Add(lease)
		f.start("--failover-mode=enforce")
		f.wantFailover(false)
		f.wait(coverage.GoneAfter)
		if f.podExists() {
			t.Error("the Lease still counts")
		}
	})
}
