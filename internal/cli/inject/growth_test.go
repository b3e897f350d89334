package inject

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// bystanders returns n documents that a chart may render besides the driver, in several namespaces.
func bystanders(n int) (documents []string) {
	kinds := []string{
		`{apiVersion: v1, kind: ConfigMap, metadata: {name: app-#, namespace: team-%}, data: {level: debug}}`,
		`{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: app-#, namespace: team-%}, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}`,
		`{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: app-#, namespace: team-%}, roleRef: {kind: Role, name: app-#}, subjects: [{kind: ServiceAccount, name: app-#}]}`,
		`{apiVersion: apps/v1, kind: Deployment, metadata: {name: app-#, namespace: team-%}, spec: {template: {spec: {containers: [{name: app, image: "app:#", args: [--port=80]}]}}}}`,
		`{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db-#, namespace: team-%}, spec: {template: {spec: {containers: [{name: db, image: "db:#"}]}}}}`,
	}
	for i := range n {
		documents = append(documents, strings.NewReplacer("#", fmt.Sprint(i), "%", fmt.Sprint(i/20)).Replace(kinds[i%len(kinds)]))
	}
	return documents
}

// asList returns one List with the objects of the documents.
func asList(documents string) string {
	var items strings.Builder
	for document := range strings.SplitSeq(strings.TrimPrefix(documents, "---\n"), "---\n") {
		items.WriteString("- " + strings.ReplaceAll(strings.TrimSpace(document), "\n", "\n  ") + "\n")
	}
	return "apiVersion: v1\nkind: List\nitems:\n" + items.String()
}

// BenchmarkGrowth runs the whole command on manifests that grow in one way each.
func BenchmarkGrowth(b *testing.B) {
	const containers = "csi-provisioner:v6.3.0 --timeout=30s; csi-attacher:v4.12.0; csi-resizer:v2.2.1; disk:v1"
	amongOthers := func(n int) string {
		return driverWith(containers) + "---\n" + strings.Join(bystanders(n), "\n---\n") + "\n"
	}
	grownBy := func(add func(pod *v1.PodSpec, name string)) func(int) string {
		return func(n int) string {
			return driverWith(containers, func(pod *v1.PodSpec) {
				for i := range n {
					add(pod, fmt.Sprint("extra", i))
				}
			})
		}
	}

	for _, input := range []struct {
		name  string
		build func(n int) string
	}{
		{"many documents", amongOthers},
		{"a list with many items", func(n int) string { return asList(amongOthers(n)) }},
		{"many containers", grownBy(func(pod *v1.PodSpec, name string) {
			pod.Containers = append(pod.Containers, upstream(name+":v1 --v=2"))
		})},
		{"many arguments", grownBy(func(pod *v1.PodSpec, name string) {
			pod.Containers[1].Args = append(pod.Containers[1].Args, "--v=2")
			pod.Containers[3].Args = append(pod.Containers[3].Args, "--"+name+"=true")
		})},
		{"many variables and mounts", grownBy(func(pod *v1.PodSpec, name string) {
			sidecar := &pod.Containers[0]
			sidecar.Env = append(sidecar.Env, v1.EnvVar{Name: name, Value: "on"})
			sidecar.VolumeMounts = append(sidecar.VolumeMounts, v1.VolumeMount{Name: name, MountPath: "/etc/" + name})
		})},
	} {
		growth.Compare(b, input.name, 200, func(n int) func() {
			manifests := input.build(n)
			return func() {
				if output := inject(b, manifests); !strings.Contains(output, "name: "+containerName) || strings.Contains(output, "csi-attacher") {
					b.Fatalf("the sidecars are not replaced:\n%.3000s", output)
				}
			}
		})
	}
}
