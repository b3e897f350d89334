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

// revision returns a Secret as Helm writes it. test/suites/chart reads those that Helm has written.
func revision(number int, state, chart, template string) *v1.Secret {
	const format = `{"chart":{"metadata":{"name":%q,"version":"0.%d.0"},"templates":[{"name":%q,"data":""}],"files":[{"name":"files/defaults.yaml"}]}}`
	return secretWith(number, state, fmt.Sprintf(format, chart, number, template))
}

func secretWith(number int, state, release string) *v1.Secret {
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	fmt.Fprint(w, release)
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
		newHome(t)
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

// unpackValues returns the values.yaml that unpack writes for a release with these stored defaults and user's values.
func unpackValues(t *testing.T, files, stored, ofUser string) (string, error) {
	t.Helper()
	newHome(t)
	api := fakeapi.New()
	api.Add(secretWith(1, "deployed", fmt.Sprintf(`{"config":%s,"chart":{"metadata":{"name":"ha-sidecar"},"values":%s,"files":%s}}`, ofUser, stored, files)))

	dir, err := unpack(t.Context(), api, "ns", "ha")
	if err != nil {
		return "", err
	}

	values, err := os.ReadFile(filepath.Join(dir, "values.yaml"))
	return string(values), err
}

func filesWith(defaults string) string {
	return fmt.Sprintf(`[{"name":"files/defaults.yaml","data":%q}]`, base64.StdEncoding.EncodeToString([]byte(defaults)))
}

const ownDefaults = `{"fences":{},"proof":true,"user":{"id":1}}`

func TestChartHasItsOwnDefaults(t *testing.T) {
	for name, c := range map[string]struct{ stored, ofUser string }{
		"no values":      {ownDefaults, `null`},
		"a switch":       {`{"fences":{},"proof":false,"user":{"id":1}}`, `{"proof":false}`},
		"a key of a map": {`{"fences":{"fast":"detach"},"proof":true,"user":{"id":1}}`, `{"fences":{"fast":"none"}}`},
		"a removed map":  {`{"fences":{},"proof":true}`, `{"user":null}`},
	} {
		if got, err := unpackValues(t, filesWith(ownDefaults), c.stored, c.ofUser); err != nil || got != ownDefaults {
			t.Errorf("%s: got %s, %v", name, got, err)
		}
	}
}

func TestHiddenValuesAreNamedAndNotReset(t *testing.T) {
	for want, stored := range map[string]string{
		`show: proof=false.`:          `{"fences":{},"proof":false,"user":{"id":1}}`,
		`show: fences.fast="detach".`: `{"fences":{"fast":"detach","slow":"detach"},"proof":true,"user":{"id":1}}`,
		`show: user.id=null.`:         `{"fences":{},"proof":true}`,
	} {
		if _, err := unpackValues(t, filesWith(ownDefaults), stored, `{"fences":{"slow":"none"}}`); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestChartWithUnknownDefaultsIsRefused(t *testing.T) {
	for _, files := range []string{`[]`, filesWith("[")} {
		if _, err := unpackValues(t, files, ownDefaults, `{}`); !strings.Contains(fmt.Sprint(err), "give helm the chart that you have installed") {
			t.Errorf("with the files %s: %v", files, err)
		}
	}
}
