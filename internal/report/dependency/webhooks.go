package dependency

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// readTimeout lets a report arrive even if the API server does not answer.
const readTimeout = 5 * time.Second

// webhook is an admission webhook that fails closed, behind a Service. Its matchConditions count as true.
type webhook struct {
	name                string
	service             *admissionv1.ServiceReference
	rules               []admissionv1.RuleWithOperations
	namespaces, objects labels.Selector
	ready               replicas
}

// checkWebhooks reports each webhook that fails closed on a request of a move, and is down or runs on one node only.
func (c *check) checkWebhooks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	all, err := c.listWebhooks(ctx)
	if err != nil {
		c.warnUnread(err)
	}

	for _, w := range all {
		known := c.findPods(ctx, w)
		if known && !w.ready.isSpread() {
			c.webhooks = append(c.webhooks, w)
		}
	}

	// Report only once all are found, because the replacement of one webhook may have to pass another.
	for _, w := range c.webhooks {
		c.reportWebhook(w)
	}
}

func (c *check) warnUnread(err error) {
	remedy := "ask again once the API server answers"
	if apierrors.IsForbidden(err) {
		remedy = permissions.Upgrade
	}
	c.warn(status.Problem{Code: status.WebhookUnchecked, Message: "ha-sidecar could not check the admission webhooks: " + err.Error(), Remedy: remedy})
}

// listWebhooks returns the webhooks that fail closed behind a Service, and have a rule for a request of some move.
func (c *check) listWebhooks(ctx context.Context) (found []*webhook, err error) {
	requests := append(c.moveRequests(&v1.Pod{}), attachmentRequests...)
	add := func(configuration string, h *admissionv1.ValidatingWebhook) {
		w := &webhook{name: h.Name + " of " + configuration, service: h.ClientConfig.Service, rules: h.Rules}
		hasRule := slices.ContainsFunc(requests, func(r request) bool { return slices.ContainsFunc(w.rules, r.matches) })
		if hasRule && w.service != nil && ptr.Deref(h.FailurePolicy, admissionv1.Fail) == admissionv1.Fail {
			w.namespaces = selectorOf(h.NamespaceSelector)
			w.objects = selectorOf(h.ObjectSelector)
			found = append(found, w)
		}
	}

	api := c.cfg.Client.AdmissionregistrationV1()
	validating, err := api.ValidatingWebhookConfigurations().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing ValidatingWebhookConfigurations: %w", err)
	}
	for _, configuration := range validating.Items {
		for _, h := range configuration.Webhooks {
			add("ValidatingWebhookConfiguration "+configuration.Name, &h)
		}
	}

	mutating, err := api.MutatingWebhookConfigurations().List(ctx, metav1.ListOptions{})
	if err != nil {
		return found, fmt.Errorf("listing MutatingWebhookConfigurations: %w", err)
	}
	for _, configuration := range mutating.Items {
		for _, h := range configuration.Webhooks {
			add("MutatingWebhookConfiguration "+configuration.Name, &admissionv1.ValidatingWebhook{
				Name: h.Name, ClientConfig: h.ClientConfig, Rules: h.Rules, FailurePolicy: h.FailurePolicy,
				NamespaceSelector: h.NamespaceSelector, ObjectSelector: h.ObjectSelector,
			})
		}
	}
	return found, nil
}

func selectorOf(s *metav1.LabelSelector) labels.Selector {
	selector, err := metav1.LabelSelectorAsSelector(cmp.Or(s, &metav1.LabelSelector{}))
	if err != nil {
		return labels.Everything() // the API server then fails every request
	}
	return selector
}

// findPods sets the webhook's ready pods, and reports whether they are known.
func (c *check) findPods(ctx context.Context, w *webhook) (known bool) {
	service, err := c.cfg.Client.CoreV1().Services(w.service.Namespace).Get(ctx, w.service.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return true
	case err != nil:
		c.warnUnread(fmt.Errorf("reading Service %s/%s: %w", w.service.Namespace, w.service.Name, err))
		return false
	case len(service.Spec.Selector) == 0:
		c.warn(status.Problem{
			Code: status.WebhookUnchecked, Message: "webhook " + w.name + " fails closed, and its Service has no selector that shows where it runs",
			Remedy: "check that the webhook outlives the failure of any one node",
		})
		return false
	}

	pods, _ := c.pods.Pods(service.Namespace).List(labels.SelectorFromSet(service.Spec.Selector)) // listers do not fail
	w.ready = c.readyAmong(pods)
	return true
}

// reportWebhook reports a webhook that is down or runs on one node only, unless no move would have to pass it.
func (c *check) reportWebhook(w *webhook) {
	r := risk{node: w.ready.onlyNode(), concerns: func(pod *v1.Pod) bool { return w.firstOf(c.moveRequests(pod)) != "" }}

	var intercepted string
	for _, pod := range c.allPods {
		isExposed := r.node == "" || pod.Spec.NodeName == r.node
		if isExposed && !kube.Finished(pod) && len(c.driversOf(pod)) > 0 {
			intercepted = w.firstOf(c.moveRequests(pod))
			if intercepted != "" {
				break
			}
		}
	}
	if r.node != "" && intercepted == "" {
		// No pod there is concerned now, but a request that does not depend on a pod's labels concerns the next one.
		intercepted = w.firstOf(c.nodeRequests(r.node))
	}

	if intercepted == "" {
		return
	}

	r.message = fmt.Sprintf("webhook %s fails closed on %s, and its Service %s/%s has ", w.name, intercepted, w.service.Namespace, w.service.Name)
	if r.node == "" {
		r.fault = webhookDown
		r.blocks = true
		r.message += "no ready pod"
		c.report(r)
		return
	}

	// A webhook that has to admit its own replacement never comes back, so w counts as waiting.
	why := c.whyLost(w.ready, w)
	if w.firstOf(c.detectionRequests(r.node)) != "" {
		why = "the node could not be marked as failed, or no controller could lead"
	}
	r.fault = webhookOnOneNode
	r.blocks = why != ""
	r.message += "all its ready pods on node " + r.node + "; " + consequence(why)
	c.report(r)
}
