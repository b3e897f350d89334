package outage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// openRecord is the index key of the volumes whose last move has no Ready successor yet.
	openRecord = "open"
	// successorWithin is how long after a move a new pod counts as its successor, unless the outage was seen to
	// last. A later pod comes from a scale-up.
	successorWithin = 5 * time.Minute
	// recreatedWithin is how long the record of a move waits for a successor of which nothing is known, such as a Job's.
	recreatedWithin = 30 * time.Second
)

func indexRecord(pv *v1.PersistentVolume) []string {
	m, ok := move.LastMoveOf(pv)
	switch {
	case !ok:
		return nil
	case m.Recovered.IsZero() && pv.Spec.ClaimRef != nil:
		return []string{hourOf(m.Ended), openRecord}
	}
	return []string{hourOf(m.Ended)}
}

// hourOf is the index key of the moves that have ended in the same hour.
func hourOf(at time.Time) string { return at.UTC().Truncate(time.Hour).Format(time.RFC3339) }

// MovedLastHour counts the volumes whose last move has ended within the hour.
func (t *Tracker) MovedLastHour() (n int) {
	now := t.cfg.Clock.Now()
	since := now.Add(-time.Hour)
	for _, pv := range slices.Concat(t.recorded(hourOf(since)), t.recorded(hourOf(now))) {
		if m, _ := move.LastMoveOf(pv); m.Ended.After(since) && t.isOurs(pv) {
			n++
		}
	}
	return n
}

// isAbandoned is true for the old record of a version that never recorded a recovery.
func (t *Tracker) isAbandoned(m status.PastMove) bool {
	return m.Failed.IsZero() && t.cfg.Clock.Since(m.Ended) > successorWithin
}

// openRecords returns the records of moves whose recovery is not recorded yet.
func (t *Tracker) openRecords() map[*v1.PersistentVolume]status.PastMove {
	open := map[*v1.PersistentVolume]status.PastMove{}
	for _, pv := range t.recorded(openRecord) {
		m, _ := move.LastMoveOf(pv)
		if !t.isAbandoned(m) && t.keepsRecordOf(pv) {
			open[pv] = m
		}
	}
	return open
}

// hasRecovered reports whether the record of one of the pod's volumes shows a recovery after since and after
// the pod's creation.
func (t *Tracker) hasRecovered(pod *v1.Pod, since time.Time) bool {
	return slices.ContainsFunc(t.reader.VolumesOf(pod), func(pv *v1.PersistentVolume) bool {
		m, _ := move.LastMoveOf(pv)
		return m.Recovered.After(since) && m.Recovered.After(pod.CreationTimestamp.Time)
	})
}

// successorsIn returns the pods that have replaced those of a move.
func (t *Tracker) successorsIn(m status.PastMove, pv *v1.PersistentVolume, known map[string]outage) []*v1.Pod {
	return slices.DeleteFunc(t.usersOf(pv), func(pod *v1.Pod) bool {
		if o, down := known[move.PodName(pod)]; down && o.node == m.From && o.kind != status.Stuck {
			return false
		}

		created := pod.CreationTimestamp.Time
		return created.Before(cmp.Or(m.Failed, m.Began).Truncate(time.Second)) || created.After(m.Ended.Add(successorWithin))
	})
}

// ofOpenRecords returns the outages that only the records of moves show.
func (t *Tracker) ofOpenRecords() (open []outage) {
	for pv, m := range t.openRecords() {
		f := failure{node: m.From, kind: m.Failure, since: cmp.Or(m.Failed, m.Began), before: m.Before}
		for _, pod := range t.successorsIn(m, pv, nil) {
			open = append(open, outage{failure: f, pod: pod, isSuccessor: true})
		}

		// Another user of the volume may be the successor, unless a StatefulSet still lacks the pod.
		hasUsers := len(t.usersOf(pv)) > 0
		for _, name := range m.Pods {
			o := t.ofMovedPod(f, m, name, pv.Spec.ClaimRef.Name)
			isMissing := !hasUsers && !o.isActive()
			if isMissing || t.setThatLacks(o.pod, m.Ended) != nil {
				open = append(open, o)
			}
		}
	}

	// A pod that is gone has a placeholder for each of its claims, and all leaders must take the same one.
	slices.SortStableFunc(open, func(a, b outage) int { return slices.Compare(podstate.ClaimNames(a.pod), podstate.ClaimNames(b.pod)) })
	return open
}

// ofMovedPod returns the outage of a pod that the record of a move names. If the pod is gone, it builds a placeholder
// with the claim and the kind of owner.
func (t *Tracker) ofMovedPod(f failure, m status.PastMove, key, claim string) outage {
	namespace, name, _ := strings.Cut(key, "/")
	o := outage{failure: f, wantedAt: m.Ended, isSuccessor: !m.Recreated.IsZero()}
	if pod, err := t.pods.Pods(namespace).Get(name); err == nil {
		o.pod = pod
		return o
	}

	source := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
	template := v1.PodTemplateSpec{Spec: v1.PodSpec{Volumes: []v1.Volume{{VolumeSource: source}}}}
	owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: cmp.Or(m.OwnerKind, "StatefulSet"), Controller: new(true)}

	// The record has one kind of owner for all pods of a share, so a member is known by its name.
	setName := strings.TrimSuffix(strings.TrimRight(name, "0123456789"), "-")
	if set := t.reader.StatefulSet(types.NamespacedName{Namespace: namespace, Name: setName}); set != nil && setName != name {
		owner.Kind = "StatefulSet"
		template.ObjectMeta = set.Spec.Template.ObjectMeta
	} else if m.OwnerKind == "" && len(t.replicaSetsOfClaim(namespace+"/"+claim)) > 0 {
		owner.Kind = "ReplicaSet"
	}
	if owner.Kind == "StatefulSet" {
		owner.Name = setName
	}

	o.pod = move.Placeholder(types.NamespacedName{Namespace: namespace, Name: name}, template, &owner)
	o.gone = true
	return o
}

// recordInterruptedMoves writes the record of each eviction whose leader has ended before it could. Nothing else would
// connect the successor to the failure.
func (t *Tracker) recordInterruptedMoves(ctx context.Context) (err error) {
	for _, v := range t.cfg.Health.Verdicts() {
		if v.Reason != volume.ReasonNodeHeld || !t.cfg.MayWrite() {
			continue
		}

		m := status.PastMove{Began: v.Since.UTC(), Failure: status.LostPath, Way: status.Eviction, From: v.Key.Node}
		users := t.cfg.Failover.PodsUsing(v.Key.Handle)
		hasLeft := !slices.ContainsFunc(users, func(pod *v1.Pod) bool { return pod.Spec.NodeName == m.From && !kube.Finished(pod) })
		for _, pod := range users {
			// While the old pod is there, one that works may come from a scale-up.
			isNew := pod.Spec.NodeName != m.From && !pod.CreationTimestamp.Time.Before(m.Began)
			switch {
			case isNew && podstate.WasNeverReady(pod):
				m.Ended = t.cfg.Clock.Now().UTC()
			case isNew && hasLeft:
				m.Ended = move.Latest(pod.CreationTimestamp.Time, move.ReadyChangedAt(pod)).UTC()
			default:
				continue
			}

			for _, pv := range t.ourVolumesOf(pod) {
				if last, _ := move.LastMoveOf(pv); last.Ended.Before(m.Began) {
					err = errors.Join(err, t.writeRecord(ctx, pv, m))
				}
			}
		}
	}
	return err
}

// completeRecords adds the times of the failure and of the recovery to the open records of moves. before has the
// outages of the previous check, and found those of this one.
func (t *Tracker) completeRecords(ctx context.Context, before, found map[string]outage) (err error) {
	wasDown, isDown := t.indexOutages(before), t.indexOutages(found)
	for pv, m := range t.openRecords() {
		if t.cfg.MayWrite() {
			err = errors.Join(err, t.completeRecord(ctx, pv, m, wasDown, isDown))
		}
	}
	return err
}

func (t *Tracker) completeRecord(ctx context.Context, pv *v1.PersistentVolume, m status.PastMove, before, found outageIndex) error {
	isNew := m.Failed.IsZero()
	if isNew {
		f := t.failureOf(m, before.of(pv, m))
		m.Failed = f.since.UTC()
		m.Confirmed = f.confirmed.UTC()
		m.Before = f.before
		for _, name := range m.Pods {
			if o, down := before.byPod[name]; down && !o.wantedAt.IsZero() && !move.IsStep(o.pod) {
				m.OwnerKind = podstate.OwnerOf(o.pod).Kind
			}
		}
	}

	// A record that stayed open after its outage would make a later restart of the pod look like that outage.
	successors := t.successorsIn(m, pv, before.byPod)
	switch {
	case slices.ContainsFunc(found.of(pv, m), func(o outage) bool { return o.kind != status.Stuck }): // the record stays open
	case len(successors) > 0:
		m.Recovered = recoveredAt(m, successors)
	case t.cfg.Clock.Since(m.Ended) >= recreatedWithin:
		m.Recovered = m.Ended
		m.Unwanted = true
	}
	isFirstSuccessor := len(successors) > 0 && m.Recreated.IsZero()
	if m.Recovered.IsZero() && !isNew && !isFirstSuccessor {
		return nil
	}

	for _, pod := range successors {
		m.Recreated = move.Latest(m.Recreated, pod.CreationTimestamp.UTC())
		m.To = cmp.Or(pod.Spec.NodeName, m.To) // It may have had no node at the end of the move.
	}
	if at := t.attaches.timeOf(pv.Name); at.After(m.Began) {
		m.Attached = at.UTC()
	}
	if err := t.writeRecord(ctx, pv, m); err != nil {
		return err
	}

	if !m.Recovered.IsZero() && !m.Unwanted {
		t.reportRecovery(m, successors)
	}
	return nil
}

func (t *Tracker) reportRecovery(m status.PastMove, successors []*v1.Pod) {
	took := m.Recovered.Sub(m.Failed)
	t.durations.WithLabelValues(string(m.Failure)).Observe(took.Seconds())

	for _, pod := range successors {
		state := "is Ready"
		if !move.IsReady(pod) {
			state = "is not Ready, but has replaced its predecessor"
		}
		t.cfg.Recorder.Eventf(pod, v1.EventTypeNormal, EventRecovered, "Pod %s %s on node %s, %v after the failure on node %s",
			move.PodName(pod), state, pod.Spec.NodeName, took.Round(time.Second), m.From)
	}
}

// failureOf returns the earliest known sign of a move's failure, and its confirmation.
func (t *Tracker) failureOf(m status.PastMove, outages []outage) failure {
	failed := m.Began
	confirmed := m.Began
	var before status.PodState

	if m.Failure == status.DeadNode {
		_, heartbeat := t.stateOf(m.From)
		failed = move.Earlier(failed, heartbeat)
	}

	for _, o := range outages {
		if o.node != m.From || o.isOrdinaryStart(t.cfg.Clock.Now()) {
			continue
		}

		failed = move.Earlier(failed, o.since)
		confirmed = move.Earlier(confirmed, o.confirmed)
		if before == "" || before == status.PodReady { // a pod that was not Ready before need not become Ready to end the record
			before = o.before
		}
	}
	return failure{since: cmp.Or(failed, t.cfg.Clock.Now()), confirmed: confirmed, before: before}
}

// recoveredAt returns when the last successor had recovered, or zero. A kubelet's clock cannot put that before the move's end.
func recoveredAt(m status.PastMove, successors []*v1.Pod) (at time.Time) {
	for _, pod := range successors {
		if !podstate.IsAsWell(pod, m.Before) {
			return time.Time{}
		}
		at = move.Latest(at, m.Ended, move.ReadyChangedAt(pod), kube.ConditionOf(pod, v1.PodReadyToStartContainers).LastTransitionTime.Time)
	}
	return at.UTC()
}

// writeRecord stores the record in the PersistentVolume. The patch fails if the PersistentVolume has changed since it
// was read. Otherwise it could replace the record of a newer move, or count a recovery twice.
func (t *Tracker) writeRecord(ctx context.Context, pv *v1.PersistentVolume, m status.PastMove) error {
	value, err := json.Marshal(m)
	if err != nil {
		return fmt.Errorf("encoding the last move of PersistentVolume %s: %w", pv.Name, err)
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"annotations":{%q:%q}}}`, pv.ResourceVersion, status.AnnotationLastMove, value)
	if _, err := t.cfg.Client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("annotating PersistentVolume %s: %w", pv.Name, err)
	}
	return nil
}
