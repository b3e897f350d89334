package unbound

import (
	"strings"
	"testing"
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
		reason := Volume{Name: "pvc-1-2", Parameters: c.parameters, ID: c.id}.KeepReason()
		if (reason == "") != (c.key == "") || !strings.Contains(reason, c.key) {
			t.Errorf("%s: %q, want the parameter %q", name, reason, c.key)
		}
	}
}
