package capacity

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// The values match external-provisioner's, except the last, which there would begin with a dash.
func TestManagedByIsALabelValue(t *testing.T) {
	node := func(n int) string { return "node" + strings.Repeat("a", n) }
	for name, test := range map[string]struct{ node, want string }{
		"short":          {"node01", "external-provisioner-node01"},
		"just fits":      {node(38), "external-provisioner-" + node(38)},
		"one too long":   {node(39), "external-p-53f40b57-" + node(39)},
		"far too long":   {node(63), "external-provisioner-df38e37f"},
		"no prefix fits": {node(49), "external-provisioner-" + shortHash("external-provisioner-"+node(49))},
	} {
		t.Run(name, func(t *testing.T) {
			got := ManagedBy(test.node)
			if got != test.want {
				t.Errorf("got %s, want %s", got, test.want)
			}
		})
	}
	rapid.Check(t, func(t *rapid.T) {
		name := rapid.StringMatching(`[a-z0-9]([a-z0-9.-]{0,250}[a-z0-9])?`).Draw(t, "node")
		if errs := content.IsLabelValue(ManagedBy(name)); len(errs) > 0 {
			t.Fatalf("%s: %v", ManagedBy(name), errs)
		}
	})
}

func controlled(by, kind, apiVersion string) []metav1.OwnerReference {
	is := true
	return []metav1.OwnerReference{{APIVersion: "v1", Kind: "Unrelated", Name: "x", UID: "x"}, {APIVersion: apiVersion, Kind: kind, Name: by, UID: types.UID("uid-" + by), Controller: &is}}
}

func meta(name string, owners []metav1.OwnerReference) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID("uid-" + name), OwnerReferences: owners}
}

func TestTheOwnerIsFound(t *testing.T) {
	objects := []runtime.Object{
		&v1.Pod{ObjectMeta: meta("pod", controlled("rs", "ReplicaSet", "apps/v1"))},
		&appsv1.ReplicaSet{ObjectMeta: meta("rs", controlled("deploy", "Deployment", "apps/v1"))},
		&appsv1.Deployment{ObjectMeta: meta("deploy", controlled("operator", "Operator", "example.com/v1"))},
		&v1.Pod{ObjectMeta: meta("bare", nil)},
		&v1.Pod{ObjectMeta: meta("of-set", controlled("set", "StatefulSet", "apps/v1"))},
		&appsv1.StatefulSet{ObjectMeta: meta("set", nil)},
		&v1.Pod{ObjectMeta: meta("of-daemon", controlled("daemon", "DaemonSet", "apps/v1"))},
		&appsv1.DaemonSet{ObjectMeta: meta("daemon", controlled("operator", "Operator", "example.com/v1"))},
		&v1.Pod{ObjectMeta: meta("of-old", controlled("old", "ReplicaSet", "apps/v1"))},
		&appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "old", UID: "another"}},
		&v1.Pod{ObjectMeta: meta("orphan", controlled("gone", "ReplicaSet", "apps/v1"))},
	}
	for name, test := range map[string]struct {
		pod   string
		level int
		want  string
		err   string
	}{
		"none":                            {"pod", -1, "", ""},
		"the pod":                         {"pod", 0, "v1 Pod pod", ""},
		"its ReplicaSet":                  {"pod", 1, "apps/v1 ReplicaSet rs", ""},
		"its Deployment":                  {"pod", 2, "apps/v1 Deployment deploy", ""},
		"what controls that":              {"pod", 3, "example.com/v1 Operator operator", ""},
		"beyond what is known":            {"pod", 4, "", "cannot find the controller of kind Operator of example.com/v1"},
		"of a bare pod":                   {"bare", 0, "v1 Pod bare", ""},
		"above a bare pod":                {"bare", 1, "", "nothing controls Pod storage/bare, so CSIStorageCapacity objects have no owner at level 1 above pod bare: set --capacity-ownerref-level to 0"},
		"a StatefulSet":                   {"of-set", 1, "apps/v1 StatefulSet set", ""},
		"above a StatefulSet":             {"of-set", 2, "", "--capacity-ownerref-level to 1"},
		"above a DaemonSet":               {"of-daemon", 2, "example.com/v1 Operator operator", ""},
		"a ReplicaSet that was recreated": {"of-old", 2, "", "no longer owns the pod"},
		"a ReplicaSet that is gone":       {"orphan", 2, "", "getting ReplicaSet storage/gone"},
		"a pod that is gone":              {"missing", 0, "", "getting pod storage/missing"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := FindOwner(t.Context(), fakeapi.New(objects...), namespace, test.pod, test.level)
			if test.err != "" {
				if err == nil || !strings.Contains(err.Error(), test.err) {
					t.Fatalf("got %v, want an error that contains %q", err, test.err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if test.want == "" {
				if got != nil {
					t.Errorf("got %v", got)
				}
				return
			}
			if is := got.APIVersion + " " + got.Kind + " " + got.Name; is != test.want || string(got.UID) != "uid-"+got.Name {
				t.Errorf("got %s of UID %s, want %s", is, got.UID, test.want)
			}
		})
	}
}

func TestOwnerAtLevelOneReadsOnlyThePod(t *testing.T) {
	client := fakeapi.New(&v1.Pod{ObjectMeta: meta("pod", controlled("rs", "ReplicaSet", "apps/v1"))})
	if _, err := FindOwner(t.Context(), client, namespace, "pod", 1); err != nil || len(client.Actions()) != 1 {
		t.Errorf("got %v after requests %v", err, client.Actions())
	}
}
