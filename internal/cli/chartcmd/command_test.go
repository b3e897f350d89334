package chartcmd

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// revision returns a Secret as Helm writes it. test/suites/e2e reads one that Helm has written.
func revision(number int, state, chart, template string) *v1.Secret {
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	fmt.Fprintf(w, `{"chart":{"metadata":{"name":%q,"version":"0.%d.0"},"templates":[{"name":%q,"data":""}]}}`, chart, number, template)
	w.Close()

	labels := map[string]string{"owner": "helm", "name": "ha", "version": fmt.Sprint(number), "status": state}
	return &v1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: fmt.Sprint("v", number), Labels: labels},
		Data:       map[string][]byte{"release": base64.StdEncoding.AppendEncode(nil, zipped.Bytes())},
	}
}

func TestChartIsThatOfTheDeployedRevision(t *testing.T) {
	const ours, template = "ha-sidecar", "templates/a.yaml"
	for want, revisions := range map[string][]*v1.Secret{
		"0.10.0":       {revision(9, "superseded", ours, template), revision(10, "deployed", ours, template), revision(11, "failed", ours, template)},
		"0.2.0":        {revision(1, "failed", ours, template), revision(2, "failed", ours, template)},
		"no Secret":    nil,
		"is not ha-":   {revision(1, "deployed", "driver", template)},
		"path escapes": {revision(1, "deployed", ours, "../a.yaml")},
	} {
		t.Setenv("TMPDIR", t.TempDir())
		api := fakeapi.New()
		for _, secret := range revisions {
			api.Add(secret)
		}

		dir, err := unpack(t.Context(), api, "ns", "ha")
		metadata, _ := os.ReadFile(filepath.Join(dir, "Chart.yaml"))
		if got := fmt.Sprint(string(metadata), err); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
