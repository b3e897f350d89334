//go:build integration

package dropin

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// retryTimeout is far longer than the few retries that these tests wait for.
const retryTimeout = 2 * time.Minute

// startSequence starts a cluster with both sides. It returns their users, upstream's first, because that is the control.
func startSequence(t *testing.T) (*world, []*user) {
	c := &comparison{world: startWorld(t)}
	s := c.begin("data", setting{})
	c.startSidecars()
	c.ctx = rig.Context(t, retryTimeout)
	return c.world, []*user{s.theirs, s.ours}
}

// awaitOffer waits until the latest CreateVolume offers exactly these zones, which must be sorted.
func (u *user) awaitOffer(zones ...string) {
	u.t.Helper()
	u.MustAwait(u.ctx, u.t, u.name()+" offers the zones "+strings.Join(zones, ", "), func() bool {
		var offer *csi.TopologyRequirement
		u.side.driver.locked(func() { offer = u.storage.lastCreate.GetAccessibilityRequirements() })

		requisite := slices.Sorted(slices.Values(zonesOf(offer.GetRequisite())))
		preferred := slices.Sorted(slices.Values(zonesOf(offer.GetPreferred())))
		return slices.Equal(requisite, zones) && slices.Equal(preferred, zones)
	})
}

func TestCreateVolumeOffersThePresentNodesAfterAnInternalError(t *testing.T) {
	w, users := startSequence(t)
	w.moveSpareNode("old")
	for _, u := range users {
		createFails.do(u)
		u.createClaim(original)
		u.awaitOffer("a", "b", "old")
	}

	w.moveSpareNode("new")

	for _, u := range users {
		u.awaitOffer("a", "b", "new")
	}
}

func TestClaimShowsTheDriversOwnDeadlineExceeded(t *testing.T) {
	w, users := startSequence(t)
	for _, u := range users {
		u.setFault(create, fault{code: codes.DeadlineExceeded})

		u.createClaim(original)

		w.MustAwait(w.ctx, t, u.name()+" has an event with the driver's text", func() bool {
			return slices.ContainsFunc(w.Events(u.claimName(original), "ProvisioningFailed"), func(e *v1.Event) bool {
				return e.InvolvedObject.UID == u.uids[original] && strings.Contains(e.Message, faultText)
			})
		})
	}
}

func TestAttachmentShowsTheDriversOwnDeadlineExceeded(t *testing.T) {
	w, users := startSequence(t)
	for _, u := range users {
		u.bind()
		u.setFault(publish, fault{code: codes.DeadlineExceeded})

		u.attach(nodeA)

		var message string
		w.MustAwait(w.ctx, t, u.name()+" has an attach error", func() bool {
			if va := w.AttachmentNamed(u.attachmentName(nodeA)); va != nil && va.Status.AttachError != nil {
				message = va.Status.AttachError.Message
			}
			return message != ""
		})
		if !strings.Contains(message, faultText) {
			t.Errorf("%s has the attach error %q, want the driver's text %q in it", u.name(), message, faultText)
		}
	}
}

func TestOnlyOurDetachHasAReason(t *testing.T) {
	w, users := startSequence(t)
	want := map[side]csi.ControllerUnpublishVolumeRequest_Reason{
		w.theirs: csi.ControllerUnpublishVolumeRequest_UNKNOWN,
		w.ours:   csi.ControllerUnpublishVolumeRequest_NODE_CLEANUP_SUCCEEDED,
	}
	for _, u := range users {
		u.bindAndAttach()

		u.detach(nodeA)

		var request *csi.ControllerUnpublishVolumeRequest
		w.MustAwait(w.ctx, t, u.name()+" is unpublished", func() bool {
			u.side.driver.locked(func() { request = u.storage.lastUnpublish })
			return request != nil
		})
		if got := request.GetReason(); got != want[u.side] {
			t.Errorf("%s is unpublished with the reason %s, want %s", u.name(), got, want[u.side])
		}
	}
}
