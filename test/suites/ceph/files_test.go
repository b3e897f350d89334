//go:build integration && real

package ceph

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/ceph"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// files is test/kit/writer on a CephFS volume. Its pod and the database's attract each other.
type files struct {
	world  *rig.Rig
	volume *v1.PersistentVolume
	// owner is the test that closes the logs, which must outlast its subtests.
	owner *testing.T
	// writers are the pods so far, oldest first.
	writers []*writer
}

// writer is one pod. Its log is read on its node's disk, and stays open, since the kubelet removes it with the pod.
type writer struct {
	pod     *v1.Pod
	log     *bufio.Reader
	partial string
	synced  []syncedLine
}

type syncedLine struct {
	number int64
	at     time.Time
}

func startFiles(ctx context.Context, t *testing.T, world *rig.Rig) *files {
	f := &files{world: world, owner: t}
	_, err := world.NewClass(ctx, filesName, ceph.FS)
	rig.Must(t, err)
	_, err = world.NewClaim(ctx, filesName, filesName, nil)
	rig.Must(t, err)
	f.volume, err = world.AwaitBound(ctx, rig.Namespace, filesName)
	rig.Must(t, err)
	field := func(name, path string) v1.EnvVar {
		return v1.EnvVar{Name: name, ValueFrom: &v1.EnvVarSource{FieldRef: &v1.ObjectFieldSelector{FieldPath: path}}}
	}
	rig.Must(t, world.CreateStatefulSet(ctx, filesName, v1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": filesName}},
		Spec: v1.PodSpec{
			Affinity: &v1.Affinity{PodAffinity: &v1.PodAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []v1.WeightedPodAffinityTerm{{
				Weight:          100,
				PodAffinityTerm: v1.PodAffinityTerm{TopologyKey: v1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": dbName}}},
			}}}},
			Containers: []v1.Container{{
				Name: "writer", Image: "localhost/busybox:dev", Command: []string{"/programs/writer", "--file=/data/log", "--interval=250ms"},
				Env:          []v1.EnvVar{field("POD_UID", "metadata.uid"), field("NODE_NAME", "spec.nodeName")},
				VolumeMounts: []v1.VolumeMount{{Name: "data", MountPath: "/data"}, {Name: "programs", MountPath: "/programs", ReadOnly: true}},
			}},
			Volumes: []v1.Volume{
				{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: filesName}}},
				{Name: "programs", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: ceph.Programs}}},
			},
		},
	}))
	f.awaitSuccessor(ctx, t)
	return f
}

// awaitSuccessor returns when a new pod first wrote. It waits for several lines, so that a predecessor that is not
// fenced writes between them.
func (f *files) awaitSuccessor(ctx context.Context, t *testing.T) time.Time {
	const several = 8
	w := &writer{}
	f.world.MustAwait(ctx, t, "a new pod of "+filesName+" has started", func() bool {
		if w.pod = f.world.Pod(rig.Namespace, filesName+"-0"); w.pod == nil || w.pod.Status.Phase != v1.PodRunning {
			return false
		}
		return len(f.writers) == 0 || w.pod.UID != f.writers[len(f.writers)-1].pod.UID
	})
	logs := filepath.Join(f.world.Cluster.Dir(), "nodes", w.pod.Spec.NodeName, "var/log/pods")
	log, err := os.Open(fmt.Sprintf("%s/%s_%s_%s/writer/0.log", logs, w.pod.Namespace, w.pod.Name, w.pod.UID))
	rig.Must(t, err)
	f.owner.Cleanup(func() { rig.Check(f.owner, log.Close()) })
	w.log, f.writers = bufio.NewReader(log), append(f.writers, w)
	f.world.MustAwait(ctx, t, "the new pod of "+filesName+" writes", func() bool { return len(w.read()) >= several })
	return w.synced[0].at
}

// read returns all lines that the pod has reported as synced.
func (w *writer) read() []syncedLine {
	for {
		more, err := w.log.ReadString('\n')
		if w.partial += more; err != nil {
			return w.synced
		}
		var number, nanos int64
		_, message, _ := strings.Cut(w.partial, " stdout F ")
		if _, err := fmt.Sscanf(message, "synced %d %d", &number, &nanos); err == nil {
			w.synced = append(w.synced, syncedLine{number, time.Unix(0, nanos)})
		}
		w.partial = ""
	}
}

// verify checks that the volume has each acknowledged line, and that no two pods wrote at once. It returns the
// number of acknowledged lines.
func (f *files) verify(ctx context.Context, storage *ceph.Cluster) (acknowledged int, err error) {
	var errs []error
	for i, w := range f.writers {
		synced := w.read()
		acknowledged += len(synced)
		// One late acknowledgement proves nothing. But the last write began after the one before it was acknowledged.
		if i+1 < len(f.writers) && synced[len(synced)-2].at.After(f.writers[i+1].synced[0].at) {
			errs = append(errs, fmt.Errorf("two writers on CephFS: %s wrote after %s had", w.pod.Spec.NodeName, f.writers[i+1].pod.Spec.NodeName))
		}
	}
	content, err := storage.ReadFile(ctx, f.volume, "log")
	if err == nil {
		err = f.checkContent(content)
	}
	return acknowledged, errors.Join(append(errs, err)...)
}

// checkContent requires each acknowledged line, and all lines of a pod before those of its successor.
//
// The write that a fence interrupts can leave a hole: the MDS has its size, but the OSDs refuse its data. The next
// pod then counts from 1, so rig.CheckLines does not fit. A hole in place of an acknowledged line is a loss.
func (f *files) checkContent(content []byte) error {
	lines, err := rig.ParseLines(bytes.ReplaceAll(content, []byte{0}, nil))
	if err != nil {
		return err
	}
	for _, w := range f.writers {
		id, missing := string(w.pod.UID)+"@"+w.pod.Spec.NodeName, w.synced
		for ; len(lines) > 0 && lines[0].Writer == id; lines = lines[1:] {
			if len(missing) > 0 && missing[0].number == lines[0].Number {
				missing = missing[1:]
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("line %d, which %s has synced, is lost or comes after another pod's", missing[0].number, id)
		}
	}
	if len(lines) > 0 {
		return fmt.Errorf("two writers on CephFS: line %d of %s comes after its successor's", lines[0].Number, lines[0].Writer)
	}
	return nil
}

func TestOnlyAnUnacknowledgedLineMayBeAHole(t *testing.T) {
	f := &files{writers: []*writer{
		{pod: &v1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "old"}}, synced: []syncedLine{{number: 1}, {number: 2}}},
		{pod: &v1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "new"}}, synced: []syncedLine{{number: 1}}},
	}}
	for content, sound := range map[string]bool{
		"1 0 old@\n2 0 old@\n\x00\x001 0 new@\n":   true,
		"1 0 old@\n\x00\x001 0 new@\n":             false,
		"\x00\x002 0 old@\n1 0 new@\n":             false,
		"1 0 old@\n2 0 old@\n3 0 old@\n":           false,
		"1 0 old@\n2 0 old@\n1 0 new@\n3 0 old@\n": false,
	} {
		if err := f.checkContent([]byte(content)); (err == nil) != sound {
			t.Errorf("%q: got the error %v", content, err)
		}
	}
}
