package rig

import (
	"context"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

const (
	// UntidyNode is the node that Config.Untidy fills.
	UntidyNode = "node-1"

	untidyNamespace = "untidy"
	untidyPods      = 80
)

// makeUntidy fills UntidyNode. The pods belong to Deployments, so they start elsewhere when the node fails.
func (r *Rig) makeUntidy(ctx context.Context) error {
	namespace := &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: untidyNamespace}}
	if _, err := r.Client.CoreV1().Namespaces().Create(ctx, namespace, metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("creating namespace %s: %w", untidyNamespace, err)
	}
	if err := r.onUntidyNode(ctx, r.deployUntidyPods); err != nil {
		return err
	}
	return r.startWebhook(ctx)
}

func (r *Rig) deployUntidyPods(ctx context.Context) error {
	if err := r.deploy(ctx, webhookApp, 1, "sleep", "inf"); err != nil {
		return err
	}
	if err := r.deploy(ctx, dnsApp, 1, "sleep", "inf"); err != nil {
		return err
	}
	// On real nodes the attacher is in the vendor's chart.
	if !r.cfg.Real {
		attacher, err := Program("csi-attacher")
		if err != nil {
			return err
		}
		command := []string{attacher, "--csi-address=" + r.driverSocket(), "--kubeconfig=" + r.Cluster.Kubeconfig(),
			"--leader-election", "--leader-election-namespace=" + untidyNamespace}
		if err := r.deploy(ctx, "attacher", 1, append(command, r.cfg.AttacherArgs...)...); err != nil {
			return err
		}
	}
	return r.deploy(ctx, "web", untidyPods-3, "sleep", "inf")
}

// onUntidyNode cordons the other nodes while start runs.
func (r *Rig) onUntidyNode(ctx context.Context, start func(context.Context) error) error {
	cordon := func(on bool) error {
		for _, name := range r.nodeNames()[1:] {
			if err := r.Cordon(ctx, name, on); err != nil {
				return err
			}
			if err := r.Await(ctx, "the taints of "+name+" follow its cordon", func() bool {
				return HasTaint(r.Node(name), v1.TaintNodeUnschedulable) == on
			}); err != nil {
				return err
			}
		}
		return nil
	}
	if err := cordon(true); err != nil {
		return err
	}
	if err := start(ctx); err != nil {
		return err
	}
	return cordon(false)
}

// deploy creates a Deployment, and waits until its pods are ready.
func (r *Rig) deploy(ctx context.Context, app string, replicas int32, command ...string) error {
	selector := map[string]string{"app": app}
	if _, err := r.Client.AppsV1().Deployments(untidyNamespace).Create(ctx, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: app},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: selector},
			Template: v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: selector}, Spec: v1.PodSpec{
				AutomountServiceAccountToken: new(false),
				Containers:                   []v1.Container{{Name: app, Image: "localhost/busybox:dev", Command: command}},
			}},
		},
	}, metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("creating Deployment %s: %w", app, err)
	}
	return r.Await(ctx, "the pods of "+app+" are ready", func() bool { return r.readyReplicas(app) == replicas })
}

// readyReplicas counts the pods that a Service of the Deployment would use.
func (r *Rig) readyReplicas(app string) (n int32) {
	for _, pod := range r.ReadyPods(untidyNamespace, labels.Set{"app": app}) {
		if !r.isFrozen(pod.Spec.NodeName) {
			n++
		}
	}
	return n
}

// isFrozen is true at once, while the node's pods stay ready until Kubernetes notices.
func (r *Rig) isFrozen(node string) bool { return r.cfg.Real && r.Machine(node).hangs.Load() }
