package model

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var errCut = errors.New("the connection is cut")

// operation is a write or an agent call of the power fence.
type operation struct {
	by *replica
	// name is "write" or an action, and object a Node, a plug, or another resource such as "configmaps".
	name, object string
	// perform makes it take effect.
	perform func() error
}

// send checks an operation against the invariants, and performs it as the scenario wants.
func (r *replica) send(op operation) error {
	var intercept func(operation) error
	var dead bool
	r.w.underWay.Add(1)
	defer r.w.underWay.Add(-1)
	r.w.do(func() {
		if dead, intercept = r.dead, r.w.intercept; !dead && !r.isCommand {
			r.w.checkOperation(op)
		}
	})
	switch {
	case dead:
		return errCut
	case intercept != nil:
		return intercept(op)
	}
	return op.perform()
}

// connection is a replica's way to the API server.
type connection struct {
	*replica
	server *fakeapi.Connection
}

func (r *replica) connect() *rest.Config {
	server := &fakeapi.Connection{Server: r.w.api, Lag: r.w.lag, Selects: true}
	config := server.Config()
	config.Transport = connection{r, server}
	return config
}

// RoundTrip implements http.RoundTripper.
func (c connection) RoundTrip(req *http.Request) (resp *http.Response, err error) {
	if err := c.awaitConnection(req.Context()); err != nil {
		return nil, err
	}
	if c.w.rolesLag > 0 && strings.Contains(req.URL.Path, rbacv1.GroupName) {
		if err := pause(req.Context(), c.w.rolesLag); err != nil {
			return nil, err
		}
	}
	if isOfFence(req.Context()) {
		c.requests.Add(1)
		if req.Method != http.MethodGet {
			return c.writeAsOperation(req)
		}
	}
	c.w.do(func() {
		if err = errCut; !c.dead {
			resp, err = c.serve(req)
			c.w.noteRequest(req)
		}
		if req.Method != http.MethodGet && !strings.HasSuffix(req.URL.Path, "reviews") {
			c.writes++
		}
	})

	if err == nil && req.URL.Query().Has("watch") {
		resp.Body = watchBody{resp.Body, func() error { return c.awaitConnection(req.Context()) }}
	}
	return resp, err
}

// awaitConnection returns once the replica's connection is not silent.
func (r *replica) awaitConnection(ctx context.Context) error {
	r.w.mu.Lock()
	silence := time.Until(r.silentUntil)
	r.w.mu.Unlock()

	if silence > 0 {
		return pause(ctx, silence)
	}
	return ctx.Err()
}

// watchBody holds back the events of a watch while its connection is silent.
type watchBody struct {
	io.ReadCloser
	awaitConnection func() error
}

func (b watchBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	return n, cmp.Or(err, b.awaitConnection())
}

func (w *world) noteRequest(req *http.Request) {
	if w.afterWrite == nil || req.Method == http.MethodGet || req.URL.Query().Has("dryRun") {
		return
	}
	if slices.Contains([]string{"nodes", "pods", "volumeattachments", "configmaps"}, fakeapi.ParseRequest(req).Resource) {
		w.readChanges()
		w.afterWrite()
	}
}

// writeAsOperation sends a write that may land after its process has died.
func (c connection) writeAsOperation(req *http.Request) (*http.Response, error) {
	target, response := fakeapi.ParseRequest(req), make(chan *http.Response, 1)
	op := operation{by: c.replica, name: "write", object: target.Resource}
	if target.Resource == "nodes" {
		op.object = target.Name
	}
	op.perform = func() (err error) {
		c.w.do(func() {
			var resp *http.Response
			if resp, err = c.serve(req); err == nil && resp.StatusCode == http.StatusOK {
				c.lastWrites[op.object] = write{objection: c.lastWrites[op.object].objection, at: time.Now()}
			}
			response <- resp
		})
		return err
	}
	if err := c.send(op); err != nil {
		return nil, err
	}
	return <-response, nil
}

func (c connection) serve(req *http.Request) (*http.Response, error) {
	if c.w.apiDown {
		return nil, errCut
	}
	if err := c.w.answerProbe(req); err != nil {
		return nil, err
	}
	return c.server.RoundTrip(req)
}

// serveSpecially answers the requests that do more, or less, than to store an object.
func (w *world) serveSpecially(a clienttesting.Action) (handled bool, _ runtime.Object, _ error) {
	if w.lacksRight(a.GetVerb(), a.GetResource().Resource, a.GetSubresource()) {
		return true, nil, apierrors.NewForbidden(a.GetResource().GroupResource(), "", errors.New("no role allows it"))
	}
	if w.webhook != nil && slices.Contains([]string{"create", "update", "patch", "delete"}, a.GetVerb()) {
		if err := w.webhook(a); err != nil {
			return true, nil, err
		}
	}
	switch a := a.(type) {
	case clienttesting.CreateActionImpl:
		switch obj := a.Object.(type) {
		case *v1.Event:
			w.recordEvent(obj)
			return true, obj, nil
		case *authorizationv1.SelfSubjectAccessReview:
			asked := obj.Spec.ResourceAttributes
			obj.Status.Allowed = !w.lacksRight(asked.Verb, asked.Resource, asked.Subresource)
			return true, obj, nil
		case *policyv1.Eviction:
			if err := w.checkBudget(obj.Name); err != nil {
				return true, nil, err
			}
			return true, nil, w.serveDeletion(obj.Name, *obj.DeleteOptions, evictByAPI)
		}
	case clienttesting.DeleteActionImpl:
		if a.Resource.Resource == "pods" {
			return true, nil, w.serveDeletion(a.Name, a.DeleteOptions, terminate)
		}
	}
	return false, nil, nil
}

func (w *world) lacksRight(verb, resource, subresource string) bool {
	return w.mayNotPatchPods && verb == "patch" && resource == "pods" && subresource == ""
}

// deniesAll is a webhook on a resource that fails closed, and does not answer.
func deniesAll(resource string) func(clienttesting.Action) error {
	return func(a clienttesting.Action) error {
		if a.GetResource().Resource != resource {
			return nil
		}
		return apierrors.NewInternalError(errors.New(`failed calling webhook "policy.example.com": no endpoints available`))
	}
}

// recordEvent does not store the event, so a client creates it again to repeat it.
func (w *world) recordEvent(e *v1.Event) {
	event := e.InvolvedObject.Name + " " + e.Reason + ": " + e.Message
	w.logf("    event %s", event)

	// ha-sidecar's own objects are in the namespace of the workloads too.
	message := strings.ReplaceAll(e.Message, namespace+"/ha-sidecar", "")
	if e.Namespace != namespace && strings.Contains(message, " "+namespace+"/") {
		w.t.Errorf("an event in namespace %s names an object of a tenant: %s", e.Namespace, event)
	}

	w.traceMu.Lock()
	defer w.traceMu.Unlock()
	w.events = append(w.events, event)
}

// evictByAPI is what the Eviction API does to a pod. A plain deletion sets no condition.
func evictByAPI(pod *v1.Pod) {
	setCondition(pod, v1.PodCondition{Type: v1.DisruptionTarget, Status: v1.ConditionTrue, Reason: "EvictionByEvictionAPI", LastTransitionTime: metav1.Now()})
	terminate(pod)
}

// serveDeletion deletes or evicts a pod for ha-sidecar. If the pod has a grace period, it applies end to it.
func (w *world) serveDeletion(name string, options metav1.DeleteOptions, end func(*v1.Pod)) error {
	pod, wanted := w.pods[name], ptr.Deref(options.Preconditions, metav1.Preconditions{})
	switch {
	case pod == nil:
		return apierrors.NewNotFound(v1.Resource("pods"), name)
	case ptr.Deref(wanted.UID, pod.UID) != pod.UID, ptr.Deref(wanted.ResourceVersion, pod.ResourceVersion) != pod.ResourceVersion:
		return apierrors.NewConflict(v1.Resource("pods"), name, errors.New("a precondition failed"))
	case len(options.DryRun) > 0:
	case move.HasStopDeadline(pod) && kube.Finished(pod):
		w.forceDelete(name) // The API server gives a pod that has ended no grace period.
	case ptr.Deref(options.GracePeriodSeconds, 1) == 0:
		w.logf("ha-sidecar deletes pod %s by force", name)
		w.noteDeletion(deletesByForce, pod)
		w.checkForcedDeletion(pod)
		w.forced.Insert(pod.UID)
		w.forceDelete(name)
	default:
		w.logf("ha-sidecar evicts pod %s", name)
		w.noteDeletion(evicts, pod)
		w.evictions++
		w.editPod(name, end)
	}
	return nil
}
