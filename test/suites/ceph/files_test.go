//go:build integration && real

package ceph

import (
	"bufio"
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
	f := &files{world: world}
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
	t.Cleanup(func() { rig.Check(t, log.Close()) })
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
	last := map[string]int64{}
	for i, w := range f.writers {
		synced := w.read()
		acknowledged += len(synced)
		last[string(w.pod.UID)+"@"+w.pod.Spec.NodeName] = synced[len(synced)-1].number
		// One late acknowledgement proves nothing. But the last write began after the one before it was acknowledged.
		if i+1 < len(f.writers) && synced[len(synced)-2].at.After(f.writers[i+1].synced[0].at) {
			errs = append(errs, fmt.Errorf("two writers on CephFS: %s wrote after %s had", w.pod.Spec.NodeName, f.writers[i+1].pod.Spec.NodeName))
		}
	}
	content, err := storage.ReadFile(ctx, f.volume, "log")
	if err != nil {
		return 0, errors.Join(append(errs, err)...)
	}
	lines, err := rig.ParseLines(content)
	if err == nil {
		err = rig.CheckLines(lines, last)
	}
	return acknowledged, errors.Join(append(errs, err)...)
}
