package drain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/liveobjects"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
)

// This file stops the pods whose ReplicaSet would answer an eviction with a second writer, as a move does (ADR 76).

// findSharedWriter describes a pod that has to stop first, and whose successor would not wait for a neighbour that has the
// same claim. It returns "" for none.
func findSharedWriter(reader move.Reader, pods []*v1.Pod) string {
	users := map[string]int{}
	for _, pod := range pods {
		for _, claim := range podstate.ClaimNames(pod) {
			if !kube.Finished(pod) {
				users[pod.Namespace+"/"+claim]++
			}
		}
	}

	for _, pod := range pods {
		isShared := slices.ContainsFunc(podstate.ClaimNames(pod), func(claim string) bool { return users[pod.Namespace+"/"+claim] > 1 })
		if isShared && reader.WritesUntilStopped(pod) {
			return "the successor of pod " + move.PodName(pod) + " could write its ReadWriteOnce share beside another pod of this node; first scale one of them to 0"
		}
	}
	return ""
}

// stopWriters returns once none of the pods could write beside its successor.
func (d Drainer) stopWriters(ctx context.Context, pods []v1.Pod) error {
	objects := liveobjects.New(ctx, d.Client)
	reader := move.Reader{Objects: objects}
	writers := slices.DeleteFunc(slices.Clone(pods), func(pod v1.Pod) bool { return !reader.WritesUntilStopped(&pod) })
	if objects.Err != nil {
		return fmt.Errorf("reading the volumes of the pods: %w", objects.Err)
	}

	for _, pod := range writers {
		if err := d.stopByDeadline(ctx, &pod); err != nil {
			return err
		}
	}
	return nil
}

func (d Drainer) stopByDeadline(ctx context.Context, pod *v1.Pod) error {
	client := d.Client.CoreV1().Pods(pod.Namespace)

	// A deadline asks no disruption budget, so a dry run does.
	err := d.Progress.Await(ctx, "a disruption budget to let pod "+move.PodName(pod)+" go", func() error {
		if d.DisableEviction {
			return nil
		}
		return client.EvictV1(ctx, &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name}, DeleteOptions: &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}})
	})
	if err == nil {
		_, err = kube.MergePatch(ctx, client, pod.Name, move.StopPatch(pod))
	}
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("stopping pod %s: %w", move.PodName(pod), err)
	}

	return d.Progress.Await(ctx, "pod "+move.PodName(pod)+" to stop", func() error {
		current, err := client.Get(ctx, pod.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && kube.Finished(current) {
			return nil
		}
		return cmp.Or(err, errors.New("it still runs"))
	})
}
