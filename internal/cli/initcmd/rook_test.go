package initcmd

import (
	"errors"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

func (w *world) rookOperator(namespace, name, image string) *v1.Pod {
	pod := w.pod(namespace, "operator-"+name, "metal-1", "ReplicaSet", "app=rook-ceph-operator")
	pod.Spec.Containers = []v1.Container{{Name: "proxy", Image: "proxy:1.25.0"}, {Name: "rook-ceph-operator", Image: image}}
	return pod
}

func TestEachRookVersionGetsItsOwnRecipe(t *testing.T) {
	// A recipe is named once, although there are two drivers.
	type mentions struct{ driver, configMap, upgrade int }
	driver, configMap, both := mentions{driver: 1}, mentions{configMap: 1}, mentions{driver: 1, configMap: 1}
	digest := "@sha256:" + strings.Repeat("1", 64)
	for name, c := range map[string]struct {
		image  string
		change func(*world)
		want   mentions
	}{
		"1.9":                    {image: "rook/ceph:v1.9.13", want: mentions{upgrade: 1}},
		"1.18":                   {image: "rook/ceph:v1.18.11", want: configMap},
		"1.19":                   {image: "rook/ceph:v1.19.10", want: configMap},
		"1.20":                   {image: "rook/ceph:v1.20.0", want: driver},
		"a later version":        {image: "rook/ceph:v1.21.2", want: driver},
		"a tag and a digest":     {image: "rook/ceph:v1.19.10" + digest, want: configMap},
		"only a digest":          {image: "rook/ceph" + digest, want: both},
		"a mirror":               {image: "mirror.example.com:5000/storage/rook:1.20.6-r2", want: driver},
		"a mirror and no tag":    {image: "mirror.example.com:5000/v1.20.6/ceph", want: both},
		"a branch":               {image: "rook/ceph:master", want: both},
		"a pre-release":          {image: "rook/ceph:v1.20.0-alpha.0", want: both},
		"a vendor's own numbers": {image: "vendor/rook:v4.20.1", want: both},
		"no operator":            {want: both},
		"a tenant's pod":         {change: func(w *world) { w.rookOperator("shop", "b", "rook/ceph:v1.20.6") }, want: both},
		"an upgrade under way": {
			image: "rook/ceph:v1.19.10", want: both,
			change: func(w *world) { w.rookOperator("rook-ceph", "b", "rook/ceph:v1.20.6") },
		},
		"an old pod that has failed": {
			image: "rook/ceph:v1.20.6", want: driver,
			change: func(w *world) { w.rookOperator("rook-ceph", "b", "rook/ceph:v1.19.10").Status.Phase = v1.PodFailed },
		},
		"no right to list pods": {
			image: "rook/ceph:v1.20.6", want: both,
			change: func(w *world) {
				w.failures = map[string]error{"pods": apierrors.NewForbidden(v1.Resource("pods"), "", errors.New("no role"))}
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			serve(t, func(w *world) {
				w.nodes(3, "metal-#", "")
				w.driver("rook-ceph.rbd.csi.ceph.com", true, "ceph-block")
				w.driver("rook-ceph.cephfs.csi.ceph.com", true, "ceph-filesystem")
				if c.image != "" {
					w.rookOperator("rook-ceph", "a", c.image)
				}
				if c.change != nil {
					c.change(w)
				}
			})
			out, _ := run(t, 0)
			count := func(text string) int { return strings.Count(strings.Join(strings.Fields(out), " "), text) }
			if got := (mentions{count("/driver.yaml"), count("/operator-config.yaml"), count("Upgrade Rook before")}); got != c.want {
				t.Errorf("got %+v, want %+v, in\n%s", got, c.want, out)
			}
		})
	}
}
