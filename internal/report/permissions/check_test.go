package permissions

import (
	"slices"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestEachNeedNamesWhatItLacks(t *testing.T) {
	client := &fake.Clientset{}
	client.AddReactor("create", "selfsubjectaccessreviews", func(action clienttesting.Action) (bool, runtime.Object, error) {
		review := action.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
		review.Status.Allowed = *review.Spec.ResourceAttributes == authorizationv1.ResourceAttributes{Verb: "get", Group: "apps", Resource: "sets", Subresource: "status", Namespace: "csi"}
		return true, review, nil
	})
	for right, lacks := range map[Right]string{
		{Resource: "sets.apps/status", Verbs: "get", Namespace: OwnNamespace}:       "",
		{Resource: "sets.apps/status", Verbs: "get patch", Namespace: OwnNamespace}: "patch sets.apps/status in csi",
		{Resource: "nodes", Verbs: read}:                                            "list nodes, watch nodes",
		{Resource: "configmaps", Verbs: "get", Namespace: "other", Name: "one"}:     "get configmaps/one in other",
	} {
		var want []status.Problem
		if lacks != "" {
			want = []status.Problem{{Code: status.MissingPermission, Message: "ha-sidecar may not " + lacks + " (for a test)", Remedy: Upgrade}}
		}
		if got := Check(t.Context(), client, "csi", []Need{{Purpose: "a test", Rights: []Right{right}}}); !slices.EqualFunc(got, want, func(d Denial, p status.Problem) bool { return d.Problem == p }) {
			t.Errorf("%v: %v, want %v", right, got, want)
		}
	}
}

func TestMissingRightBlocksTheWaysThatNeedIt(t *testing.T) {
	client := &fake.Clientset{} // it allows nothing
	for _, c := range []struct {
		resource                     string
		forMoves, lostPath, deadNode bool
	}{
		{"nodes", true, false, false},
		{"pods/eviction", true, false, true},
		{"configmaps", true, true, false},
		{"configmaps", false, true, true},
		{"events", true, true, true},
	} {
		denials := Check(t.Context(), client, "csi", []Need{{Rights: []Right{{Resource: c.resource, Verbs: "create"}}, ForMoves: c.forMoves}})
		pods := []status.Pod{{LostPath: status.Outcome{Result: status.Moves, Way: status.Eviction}, DeadNode: status.Outcome{Result: status.Moves, Way: status.PowerFence}}}
		move.Qualify(pods, denials[0].Caveats)
		if p := pods[0]; p.LostPath.Protected() != c.lostPath || p.DeadNode.Protected() != c.deadNode {
			t.Errorf("%+v: %+v", c, p)
		}
	}
}
