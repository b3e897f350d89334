// Package permissions asks the API server whether ha-sidecar may do what its controllers need, for ha-sidecar status,
// the gauges and /readyz. It changes nothing.
//
// Each Right that a controller needs becomes one SelfSubjectAccessReview for each verb. If the API server denies one,
// Check returns a Denial, which status shows as a problem, and which blocks the forecasts of the moves that need the
// right. If the right is essential, Readiness also fails the readiness probe. Manifest returns the roles that grant
// what is missing.
package permissions

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"strings"

	"golang.org/x/sync/errgroup"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// OwnNamespace stands for the namespace of the process. No namespace can have that name.
const OwnNamespace = "<own>"

// Upgrade is the usual remedy for a missing right.
const Upgrade = "grant that to its ServiceAccount: upgrade the chart, or copy the roles from deploy/kubernetes"

// reviewsAtOnce bounds the concurrent access reviews.
const reviewsAtOnce = 8

// Right is what a controller needs of one resource, which is written as for kubectl auth can-i.
// Without a name, it is for all objects.
type Right struct {
	Resource, Verbs, Namespace, Name string
	// Essential is true if the controller cannot do its main job without the right, so that the process is not ready. The
	// rights of the shared caches need no mark, because the process is not ready until those have synced.
	Essential bool
}

// Need has the rights for one purpose, such as a controller.
type Need struct {
	Purpose string
	Rights  []Right
	// ForMoves is true if no pod is protected without the rights.
	ForMoves bool
	// Optional is true if a missing right is only a warning.
	Optional bool
	// Remedy is what a user does about a missing right. If it is empty, Upgrade is used.
	Remedy string
}

// Check returns one denial for each need that lacks a right. namespace is that of the process.
func Check(ctx context.Context, client kubernetes.Interface, namespace string, needs []Need) (denials []Denial) {
	for _, need := range needs {
		missing, err := findDenied(ctx, client, namespace, need.Rights)
		if err != nil {
			return append(denials, Denial{Problem: status.Problem{
				Code: status.MissingPermission, Message: fmt.Sprintf("ha-sidecar could not check its permissions: %v", err),
				Remedy: "ask again; if the check is forbidden, bind its ServiceAccount to the ClusterRole system:basic-user",
			}})
		}

		var stops []status.Way
		if need.ForMoves {
			for _, r := range missing {
				stops = append(stops, waysThatNeed(r.right)...)
			}
		}
		if len(missing) > 0 {
			denials = append(denials, Denial{stops: stops, Problem: status.Problem{
				Code: status.MissingPermission, Message: fmt.Sprintf("ha-sidecar may not %s (for %s)", describe(missing), need.Purpose),
				Remedy: cmp.Or(need.Remedy, Upgrade), Warning: need.Optional,
			}})
		}
	}
	return denials
}

// request is one verb of a right.
type request struct {
	right      Right
	attributes authorizationv1.ResourceAttributes
}

func (r request) String() string {
	name := r.attributes.Verb + " " + path.Join(r.right.Resource, r.right.Name)
	return move.Join(" in ", name, r.attributes.Namespace)
}

func describe(requests []request) string {
	var names []string
	for _, r := range requests {
		names = append(names, r.String())
	}
	return strings.Join(names, ", ")
}

// requestsOf returns a request for each verb of the rights. namespace is that of the process.
func requestsOf(namespace string, rights []Right) (requests []request) {
	for _, r := range rights {
		if r.Namespace == OwnNamespace {
			r.Namespace = namespace
		}

		resource, subresource, _ := strings.Cut(r.Resource, "/")
		resource, group, _ := strings.Cut(resource, ".")
		for verb := range strings.FieldsSeq(r.Verbs) {
			attributes := authorizationv1.ResourceAttributes{Verb: verb, Group: group, Resource: resource, Subresource: subresource, Namespace: r.Namespace, Name: r.Name}
			requests = append(requests, request{r, attributes})
		}
	}
	return requests
}

// findDenied returns the requests that the API server would deny.
func findDenied(ctx context.Context, client kubernetes.Interface, namespace string, rights []Right) (denied []request, _ error) {
	requests := requestsOf(namespace, rights)
	allowed := make([]bool, len(requests))

	var reviews errgroup.Group
	reviews.SetLimit(reviewsAtOnce)
	for i := range requests {
		reviews.Go(func() error {
			review := &authorizationv1.SelfSubjectAccessReview{Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &requests[i].attributes}}
			answer, err := client.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, review, metav1.CreateOptions{})
			allowed[i] = err == nil && answer.Status.Allowed
			return err
		})
	}
	if err := reviews.Wait(); err != nil {
		return nil, err
	}

	for i, r := range requests {
		if !allowed[i] {
			denied = append(denied, r)
		}
	}
	return denied, nil
}
