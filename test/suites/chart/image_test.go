//go:build integration

package chart

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestImageAloneIsTheCluster(t *testing.T) {
	t.Parallel()
	want := render(t, path(t), "cluster.enabled=true", "sidecar.image.repository=ha", "sidecar.image.tag=v2")

	for _, values := range []string{"image=ha:v2", "image=ha:v2,cluster=null", "image=ha,sidecar.image.tag=v2", "sidecar.image.repository=ha:v2"} {
		if diff := cmp.Diff(want, render(t, path(t), values)); diff != "" {
			t.Errorf("with %s (-want +got):\n%s", values, diff)
		}
	}
}

func TestImageServesASidecarToo(t *testing.T) {
	t.Parallel()
	parent := chartWithSwitch(t, includeWith(parentSettings+parentArgs))
	whole := []string{"sidecar.image.repository=", "image=ha-sidecar"}

	for name, way := range map[string]struct {
		chart        string
		parts, whole []string
	}{
		"our pod":           {path(t), with("driver.cleanupJob=true"), append(with("driver.cleanupJob=true"), whole...)},
		"inject":            {path(t), injectedValues(), injectedValues(whole...)},
		"haSidecar.enabled": {parent, switchedOn, []string{"haSidecar.enabled=true", "haSidecar.image=ha-sidecar"}},
	} {
		if diff := cmp.Diff(render(t, way.chart, way.parts...), render(t, way.chart, way.whole...)); diff != "" {
			t.Errorf("%s (-sidecar.image +image):\n%s", name, diff)
		}
	}
}

func TestSubchartIsTheClusterOnlyOnRequest(t *testing.T) {
	t.Parallel()
	umbrella := filepath.Dir(saveAs(t, "Chart.yaml", "{apiVersion: v2, name: platform, version: 0.0.1}"))
	must(t, os.CopyFS(filepath.Join(umbrella, "charts", "ha-sidecar"), os.DirFS(path(t))))

	if got := kinds(render(t, umbrella, "ha-sidecar.image=ha")); len(got) > 0 {
		t.Errorf("unasked, it renders %q", got)
	}
	if !hasObject(render(t, umbrella, "ha-sidecar.image=ha", "ha-sidecar.cluster.enabled=true"), "Deployment", "ha-sidecar") {
		t.Error("with cluster.enabled=true, it has no Deployment")
	}
}

func TestUnclearImageIsRefused(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		"image=ha:new,sidecar.image.repository=ha:old": "both name ha-sidecar's image",
		"image=ha:new,sidecar.image.tag=old":           "image=ha:new names one version, and sidecar.image.tag",
		"image=https://example.com/ha":                 " image=https://example.com/ha is no image",
		"image=ha:":                                    " image=ha: is no image",
		"image.repository=ha":                          "image is the whole name",
		"image=null":                                   "image is required",
	} {
		if out, err := template(t, path(t), values); err == nil || !strings.Contains(out, want) {
			t.Errorf("with %s: %v, want %q in %.300s", values, err, want, out)
		}
	}
}

// hack/release.sh writes the released image into both files.
func TestImageOfAPackagedChartCanBeReplaced(t *testing.T) {
	t.Parallel()
	packaged := t.TempDir()
	must(t, os.CopyFS(packaged, os.DirFS(path(t))))
	for _, name := range []string{"values.yaml", "files/defaults.yaml"} {
		text, err := os.ReadFile(filepath.Join(packaged, name))
		must(t, err)
		must(t, os.WriteFile(filepath.Join(packaged, name), []byte(strings.Replace(string(text), "\nimage: \"\"", "\nimage: released", 1)), 0o600))
	}

	for values, want := range map[string]string{
		"replicas=2":                      "released:" + appVersion,
		"sidecar.image.tag=v2":            "released:v2",
		"image=mirror":                    "mirror:" + appVersion,
		"sidecar.image.repository=mirror": "mirror:" + appVersion,
	} {
		if out, err := template(t, packaged, values); err != nil || strings.Count(out, "image: "+want+"\n") != 2 {
			t.Errorf("with %s: %v, want the image %s twice in %.300s", values, err, want, out)
		}
	}
}
