package main

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// complete finds when the observer saw the two ends of each move.
func complete(changes []rig.Change, observations []observation, poweredOff bool) error {
	// Both are by the name of the Node or the VolumeAttachment.
	failures, attachments := map[string][]time.Time{}, map[string][]time.Time{}
	for _, c := range changes {
		switch now := c.New.(type) {
		case *v1.Node:
			if old, _ := c.Old.(*v1.Node); unreachable(now) && !unreachable(old) {
				failures[now.Name] = append(failures[now.Name], c.At)
			}
		case *storagev1.VolumeAttachment:
			if old, _ := c.Old.(*storagev1.VolumeAttachment); now.Status.Attached && (old == nil || !old.Status.Attached) {
				attachments[now.Name] = append(attachments[now.Name], c.At)
			}
		}
	}
	for i := range observations {
		s := &observations[i]
		if s.attached = firstAfter(attachments[s.attachment], s.begun); s.attached.IsZero() {
			return fmt.Errorf("pod %s: its volume was not seen attached to %s", s.pod, s.to)
		}
		if !poweredOff {
			continue
		}
		if s.givenUp = firstAfter(failures[s.from], s.begun); s.givenUp.IsZero() || s.givenUp.After(s.attached) {
			return fmt.Errorf("pod %s moved, but %s was not seen to fail", s.pod, s.from)
		}
	}
	return nil
}

func firstAfter(times []time.Time, from time.Time) time.Time {
	for _, t := range times {
		if !t.Before(from) {
			return t
		}
	}
	return time.Time{}
}

// unreachable reports whether kube-controller-manager has marked the node as unresponsive.
func unreachable(node *v1.Node) bool {
	return node != nil && slices.ContainsFunc(node.Status.Conditions, func(c v1.NodeCondition) bool {
		return c.Type == v1.NodeReady && c.Status == v1.ConditionUnknown
	})
}
