package unbound

import (
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

func TestKeepReason(t *testing.T) {
	const claimName, volumeName = "csi.storage.k8s.io/pvc/name", "csi.storage.k8s.io/pv/name"
	for name, c := range map[string]struct {
		id         string
		parameters map[string]string
		// key is the parameter that keeps the volume, if any.
		key string
	}{
		"an opaque ID":              {id: "vol-03a1", parameters: map[string]string{"type": "gp3", "replicas": "3", claimName: "a1", "empty": ""}},
		"the volume's own name":     {id: "zones/a/disks/pvc-1-2", parameters: map[string]string{volumeName: "pvc-1-2", "replicas": "2"}},
		"a template, before any ID": {parameters: map[string]string{"subDir": "${pvc.metadata.name}"}, key: "subDir"},
		"a Go template":             {id: "x", parameters: map[string]string{"path": "{{ .PVC.Name }}"}, key: "path"},
		"a fixed directory":         {id: "nas#srv/App-Data#pvc-1-2#", parameters: map[string]string{"subDir": "/srv/app_data/"}, key: "subDir"},
		"named after the claim":     {id: "tank/default-db-0", parameters: map[string]string{claimName: "db-0"}, key: claimName},
		"named after another claim": {id: "tank/default-db-01", parameters: map[string]string{claimName: "db-0"}},
	} {
		reason := Volume{Name: "pvc-1-2", Policy: v1.PersistentVolumeReclaimDelete, Parameters: c.parameters, ID: c.id}.KeepReason()
		if (reason == "") != (c.key == "") || !strings.Contains(reason, c.key) {
			t.Errorf("%s: %q, want the parameter %q", name, reason, c.key)
		}
	}
	for _, policy := range []v1.PersistentVolumeReclaimPolicy{"", v1.PersistentVolumeReclaimRetain, v1.PersistentVolumeReclaimRecycle} {
		if (Volume{Name: "pvc-1", Policy: policy, ID: "vol-1"}).KeepReason() == "" {
			t.Errorf("a volume with the policy %q may be deleted", policy)
		}
	}
}

func TestDisjoint(t *testing.T) {
	at := func(segments ...map[string]string) *v1.VolumeNodeAffinity {
		var all []*csi.Topology
		for _, s := range segments {
			all = append(all, &csi.Topology{Segments: s})
		}
		return topology.NodeAffinity(all)
	}
	a, b := map[string]string{"region": "r", "zone": "a"}, map[string]string{"region": "r", "zone": "b"}
	notA := at(map[string]string{"zone": "a"})
	notA.Required.NodeSelectorTerms[0].MatchExpressions[0].Operator = v1.NodeSelectorOpNotIn
	for name, c := range map[string]struct {
		x, y *v1.VolumeNodeAffinity
		want bool
	}{
		"two zones":           {at(a), at(b), true},
		"one zone":            {at(a), at(a), false},
		"one of two zones":    {at(a, b), at(b), false},
		"a zone in a region":  {at(a), at(map[string]string{"region": "r"}), false},
		"other keys":          {at(a), at(map[string]string{"rack": "1"}), false},
		"everywhere":          {at(a), nil, false},
		"an unknown operator": {notA, at(b), false},
	} {
		if Disjoint(c.x, c.y) != c.want || Disjoint(c.y, c.x) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}
