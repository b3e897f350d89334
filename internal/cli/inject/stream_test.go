package inject

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/unicode"
	"sigs.k8s.io/yaml"
)

func jsonValues(t *testing.T, manifests string) (values []string) {
	for text := range strings.SplitSeq(manifests, "---\n") {
		data, err := yaml.YAMLToJSON([]byte(text))
		must(t, err)
		values = append(values, string(data))
	}
	return values
}

func TestEachFormOfInputGivesTheSameWorkloads(t *testing.T) {
	plain := fixture(t, "chart")
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(plain)
	must(t, err)
	values := jsonValues(t, plain)
	list := `{"apiVersion": "v1", "kind": "List", "items": [` + strings.Join(values, ",\n\t") + "]}"
	want := workloadsOf(t, inject(t, plain))
	for name, input := range map[string]string{
		"CRLF":                strings.ReplaceAll(plain, "\n", "\r\n"),
		"a byte order mark":   "\ufeff" + plain,
		"UTF-16":              utf16,
		"no last newline":     strings.TrimSpace(plain),
		"empty documents":     strings.ReplaceAll(plain, "---\n", "---\n\n--- # nothing\n---  \n") + "---",
		"document ends":       strings.ReplaceAll(plain, "}\n---\n", "}\n...\n---\n"),
		"a repeated key":      strings.Replace(plain, "      tolerations:\n", "      tolerations: []\n      tolerations:\n", 1),
		"a merge key":         strings.Replace(plain, "      serviceAccountName: disk-controller\n", "      <<: {serviceAccountName: disk-controller}\n", 1),
		"JSON values":         strings.Join(values, "\n"),
		"JSON between dashes": strings.Join(values, "\n--- "),
		"a JSON list":         list,
		"a list in a list":    `{"kind": "List", "items": [` + list + "]}",
	} {
		t.Run(name, func(t *testing.T) {
			output := inject(t, input)
			if diff := cmp.Diff(want, workloadsOf(t, output)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			if json.Valid([]byte(input)) != json.Valid([]byte(output)) || strings.Contains(input, "\r") != (strings.Count(output, "\r") == strings.Count(output, "\n")) {
				t.Errorf("the format has changed:\n%q", output)
			}
		})
	}
}

func TestOtherDocumentsKeepEachByte(t *testing.T) {
	const other = "--- # first\nkind:    ConfigMap\r\ndata:\n      on: 010\n      text: >\n        ---\n\n          indented\n---\n---\nkind: AllowList\nitems: {a: b}\n"
	if output := inject(t, other+driverWith("csi-attacher")+other); !strings.HasPrefix(output, other) || !strings.HasSuffix(output, other) {
		t.Errorf("the output is\n%s", output)
	}
}

func TestOtherFieldsOfAWorkloadKeepTheirValues(t *testing.T) {
	const annotations = "  annotations:\n    a: >\n      one\n        two\n      three\n\n      four\n    b: \"on\"\n    c: '010'\n    d: |+\n      kept \n\n    e: 2026-01-02\n"
	input := strings.Replace(driverWith("csi-attacher"), "  name: controller\n", annotations+"  name: controller\n", 1)
	if diff := cmp.Diff(workloadsOf(t, input)[0].Annotations, workloadsOf(t, inject(t, input))[0].Annotations); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestSeveralFilesBecomeOneStream(t *testing.T) {
	plain, files := fixture(t, "chart"), []string{}
	for _, value := range jsonValues(t, plain) {
		files = append(files, filepath.Join(t.TempDir(), "part.json"))
		must(t, os.WriteFile(files[len(files)-1], []byte(value), 0o600))
	}
	if diff := cmp.Diff(workloadsOf(t, inject(t, plain)), workloadsOf(t, inject(t, "", files...))); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestInputBeyondTheLimitsIsRefused(t *testing.T) {
	nested := func(open, end string, depth int) string {
		return strings.Replace(driverWith("csi-attacher"), "  name: controller\n", "  name: controller\n  x: "+strings.Repeat(open, depth)+"1"+strings.Repeat(end, depth)+"\n", 1)
	}
	for name, tc := range map[string]struct{ input, want string }{
		"nested maps":        {nested("{a: ", "}", 9000), "more than 200 levels"},
		"nested arrays":      {nested("[", "]", 9000), "more than 200 levels"},
		"lists in lists":     {strings.Repeat(`{"kind": "List", "items": [`, 4000) + strings.Repeat("]}", 4000), "more than 200 levels"},
		"one large list":     {"kind: List\nitems:\n" + strings.Repeat("- {}\n", 2<<20), "larger than 8 MiB"},
		"many aliases":       {"kind: ConfigMap\na: &a " + strings.Repeat("x", 100_000) + "\nb: [" + strings.Repeat("*a, ", 900) + "]\n", "larger than 8 MiB"},
		"an alias in itself": {"kind: ConfigMap\na: &a [*a]\n", "larger than 8 MiB"},
		"no indentation":     {`{"kind": "ConfigMap", "a": ` + strings.Repeat("[", 190) + strings.Repeat("1,", 100_000) + "1" + strings.Repeat("]", 190) + "}", "larger than 8 MiB"},
	} {
		stdout, stderr, code := run(tc.input)
		if code == 0 || stdout != "" || !strings.Contains(stderr, tc.want) {
			t.Errorf("%s: exit code %d, and %.300s", name, code, stderr)
		}
	}

	inject(t, nested("{a: ", "}", 190))
}
