//go:build integration

package provision

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/capacity"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// A missing permission blocks only the operation that needs it. An event names the permission, and the
// operation resumes once it is granted.
func TestPermissionsAreMissing(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{
		Replicas: 1, DriverArgs: []string{fmt.Sprintf("--capacity=%d", int64(1)<<40)},
		Values: []string{"provisioner.capacity=true"}, SidecarArgs: []string{"--capacity-ownerref-level=-1"},
	})
	w.forbids = true
	for name, test := range map[string]func(*scenario){
		"Provisioner1277 the finalizer cannot be taken off": pvPatchForbidden,
		"the journal cannot be read":                        journalListForbidden,
		"attachments cannot be listed":                      attachmentListForbidden,
		"capacity cannot be published":                      capacityCreateForbidden,
		"the attributes class cannot be read":               attributesClassGetForbidden,
		"the snapshot cannot be read":                       snapshotGetForbidden,
		"the snapshot cannot be protected":                  snapshotUpdateForbidden,
	} {
		if !t.Run(name, func(t *testing.T) { test(newScenario(t, w)) }) {
			return // The right may still be missing, so each further case would only time out.
		}
	}
}

// An event explains why the PersistentVolume cannot be removed.
func pvPatchForbidden(s *scenario) {
	s.createClass()
	claim := s.boundClaim("")
	grant := s.forbid("", "persistentvolumes", "patch")
	s.deleteClaim(claim)
	s.awaitEvent(pvName(claim), provisioner.ReasonVolumeFailedDelete, "allow patch of persistentvolumes")
	if s.pv(pvName(claim)) == nil {
		s.t.Error("the PersistentVolume is gone without our finalizer being taken off")
	}
	grant()
	s.awaitVolumeGone(claim)
	s.wantOneCall("DeleteVolume", claim)
}

// restartWithoutElection starts a process that runs its controllers whatever rights it lacks. With an election, it would
// take no Lease (ADR 71).
func (s *scenario) restartWithoutElection() {
	s.t.Helper()
	_, err := s.RestartUnready(s.ctx, "--leader-election=false")
	s.must(err)
}

// A new process creates no volume until it has read the journal, and reports that on pending claims.
func journalListForbidden(s *scenario) {
	s.createClass()
	grant := s.forbid(rig.SidecarNamespace, "configmaps", "list")
	s.restartWithoutElection()
	claim := s.createClaim("")
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, "allow get, list, create and update of configmaps")
	s.wantNoCall("CreateVolume", claim)
	grant()
	s.awaitBound(claim)
	s.wantOneCall("CreateVolume", claim)
	s.unprovision(claim)
}

// Without access to VolumeAttachments, volumes are created but not deleted.
func attachmentListForbidden(s *scenario) {
	s.createClass()
	old := s.boundClaim("old")
	const attachments = "volumeattachments.storage.k8s.io"
	grantList, grantWatch := s.forbid("", attachments, "list"), s.forbid("", attachments, "watch")
	s.restartWithoutElection()
	claim := s.boundClaim("")
	s.deleteClaim(old)
	s.awaitEvent(pvName(old), provisioner.ReasonVolumeFailedDelete, "allow list and watch of volumeattachments")
	s.wantNoCall("DeleteVolume", old)
	grantWatch()
	grantList()
	s.awaitVolumeGone(old)
	s.wantOneCall("DeleteVolume", old)
	s.unprovision(claim)
}

// capacities counts the CSIStorageCapacity objects of the scenario's class.
func (s *scenario) capacities() (n int) {
	s.t.Helper()
	all, err := s.Client.StorageV1().CSIStorageCapacities(rig.SidecarNamespace).List(s.ctx, metav1.ListOptions{})
	s.must(err)
	for i := range all.Items {
		if all.Items[i].StorageClassName == s.name {
			n++
		}
	}
	return n
}

// Provisioning continues without capacity tracking. The event goes to the class because the capacity
// objects have no owner.
func capacityCreateForbidden(s *scenario) {
	grant := s.forbid(rig.SidecarNamespace, "csistoragecapacities.storage.k8s.io", "create")
	class := s.createClass(waitForFirstConsumer)
	s.awaitEvent(class.Name, capacity.ReasonRefused, "may not create csistoragecapacities of storage.k8s.io in namespace "+rig.SidecarNamespace+": grant get, list, watch, create")
	if n := s.capacities(); n != 0 {
		s.t.Errorf("%d CSIStorageCapacity objects", n)
	}
	claim := s.createClaim("")
	s.selectNode(claim, "node-1")
	s.awaitBound(claim)
	s.unprovision(claim)
	grant()
	s.await("the capacity is published", func() bool { return s.capacities() == 1 })
	s.awaitEvent(class.Name, capacity.ReasonAllowed, "again")
	if n := len(s.Events(class.Name, capacity.ReasonRefused)); n != 1 {
		s.t.Errorf("%d events of what is missing, want one", n)
	}
}

func attributesClassGetForbidden(s *scenario) {
	s.createClass()
	s.createAttributesClass()
	s.wantBlockedWithout("volumeattributesclasses.storage.k8s.io", "allow get of volumeattributesclasses", func(c *v1.PersistentVolumeClaim) {
		c.Spec.VolumeAttributesClassName = &s.name
	})
}

func snapshotGetForbidden(s *scenario) {
	s.createClass()
	origin := s.boundClaim("-origin")
	s.createSnapshot(origin, rig.Driver)
	s.wantBlockedWithout("volumesnapshots.snapshot.storage.k8s.io", "grant the sidecar's ServiceAccount get on volumesnapshots.snapshot.storage.k8s.io", s.fromSnapshot)
	s.deleteSnapshot()
	s.awaitSnapshotGone()
	s.unprovision(origin)
}

// The volume is restored even if the snapshot cannot be protected.
func snapshotUpdateForbidden(s *scenario) {
	s.createClass()
	origin := s.boundClaim("-origin")
	s.createSnapshot(origin, rig.Driver)
	grant := s.forbid(rig.Namespace, "volumesnapshots.snapshot.storage.k8s.io", "update")
	claim := s.createClaim("", s.fromSnapshot)
	s.awaitEvent(claim.Name, provisioner.ReasonSourceUnprotected, "grant the sidecar's ServiceAccount update on volumesnapshots.snapshot.storage.k8s.io")
	s.awaitBound(claim)
	grant()
	s.deleteSnapshot()
	s.awaitSnapshotGone()
	s.unprovision(claim, origin)
}

// wantBlockedWithout revokes get on a resource. It checks that only the claim that needs the resource is blocked, with
// an event, until the permission is granted again.
func (s *scenario) wantBlockedWithout(resource, message string, needs func(*v1.PersistentVolumeClaim)) {
	s.t.Helper()
	grant := s.forbid(rig.Namespace, resource, "get")
	claim := s.createClaim("", needs)
	s.awaitEvent(claim.Name, provisioner.ReasonProvisioningFailed, message)
	beside := s.boundClaim("-beside")
	s.wantNoCall("CreateVolume", claim)
	grant()
	s.awaitBound(claim)
	s.wantOneCall("CreateVolume", claim)
	s.unprovision(claim, beside)
}

// forbid removes a permission from all of the chart's roles and waits until that takes effect.
// groupResource has the form resource or resource.group.
func (s *scenario) forbid(namespace, groupResource, verb string) (grant func()) {
	s.t.Helper()
	resource := schema.ParseGroupResource(groupResource)
	selector := metav1.ListOptions{LabelSelector: "app.kubernetes.io/component=csi-controller"}
	clusterRoles, err := s.Client.RbacV1().ClusterRoles().List(s.ctx, selector)
	s.must(err)
	roles, err := s.Client.RbacV1().Roles(rig.SidecarNamespace).List(s.ctx, selector)
	s.must(err)
	set := func(change func([]rbacv1.PolicyRule) []rbacv1.PolicyRule) {
		s.t.Helper()
		var errs []error
		for i := range clusterRoles.Items {
			role := clusterRoles.Items[i].DeepCopy()
			role.ResourceVersion, role.Rules = "", change(role.Rules)
			_, err := s.Client.RbacV1().ClusterRoles().Update(s.ctx, role, metav1.UpdateOptions{})
			errs = append(errs, err)
		}
		for i := range roles.Items {
			role := roles.Items[i].DeepCopy()
			role.ResourceVersion, role.Rules = "", change(role.Rules)
			_, err := s.Client.RbacV1().Roles(rig.SidecarNamespace).Update(s.ctx, role, metav1.UpdateOptions{})
			errs = append(errs, err)
		}
		s.must(errors.Join(errs...))
	}
	set(func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule { return without(rules, resource.Resource, verb) })
	s.awaitAllowed(namespace, resource, verb, false)
	return func() {
		s.t.Helper()
		set(func(rules []rbacv1.PolicyRule) []rbacv1.PolicyRule { return rules })
		s.awaitAllowed(namespace, resource, verb, true)
	}
}

// without returns the rules minus one verb on one resource.
func without(rules []rbacv1.PolicyRule, resource, verb string) (left []rbacv1.PolicyRule) {
	for _, rule := range rules {
		if !slices.Contains(rule.Resources, resource) || !slices.Contains(rule.Verbs, verb) {
			left = append(left, rule)
			continue
		}
		others, rest := *rule.DeepCopy(), *rule.DeepCopy()
		others.Resources = slices.DeleteFunc(others.Resources, func(r string) bool { return r == resource })
		if len(others.Resources) > 0 {
			left = append(left, others)
		}
		rest.Resources = []string{resource}
		rest.Verbs = slices.DeleteFunc(rest.Verbs, func(v string) bool { return v == verb })
		if len(rest.Verbs) > 0 {
			left = append(left, rest)
		}
	}
	return left
}

// awaitAllowed waits until the authorizer gives the wanted answer.
func (s *scenario) awaitAllowed(namespace string, resource schema.GroupResource, verb string, want bool) {
	s.t.Helper()
	bindings, err := s.Client.RbacV1().RoleBindings(rig.SidecarNamespace).List(s.ctx, metav1.ListOptions{})
	s.must(err)
	subject := bindings.Items[0].Subjects[0]
	s.await(fmt.Sprintf("%s of %s is allowed: %v", verb, resource, want), func() bool {
		review, err := s.Client.AuthorizationV1().SubjectAccessReviews().Create(s.ctx, &authorizationv1.SubjectAccessReview{
			Spec: authorizationv1.SubjectAccessReviewSpec{
				User:               "system:serviceaccount:" + subject.Namespace + ":" + subject.Name,
				ResourceAttributes: &authorizationv1.ResourceAttributes{Namespace: namespace, Group: resource.Group, Resource: resource.Resource, Verb: verb},
			},
		}, metav1.CreateOptions{})
		s.must(err)
		return review.Status.Allowed == want
	})
}
