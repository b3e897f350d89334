package statuscmd

import (
	"net/http"
	"strings"
	"testing"
)

func TestArgumentsAsPeopleTypeThem(t *testing.T) {
	f := newFixture(t)
	f.install(clusterReport(protectedPod, aPod("my-ns/db-0", "worker-1", evicted, fenced)))
	for line, want := range map[string]struct{ namespace, query string }{
		"":                      {"shop", ""},
		"--context plain":       {"default", ""},
		"-n my-ns":              {"my-ns", ""},
		"-nmy-ns":               {"my-ns", ""},
		"--namespace=my-ns":     {"my-ns", ""},
		"-n x -A":               {"", ""},
		"pod/db-0":              {"shop", "shop/db-0"},
		"pod db-0":              {"shop", "shop/db-0"},
		"po/db-0":               {"shop", "shop/db-0"},
		"Pod/DB-0":              {"shop", "shop/db-0"},
		"pods db-0 -n my-ns":    {"my-ns", "my-ns/db-0"},
		"node/worker-1":         {"", "worker-1"},
		"no worker-1.internal":  {"", "worker-1.internal"},
		"node/worker-1 -n shop": {"shop", "worker-1"},
		"node/worker-1 -n x -A": {"", "worker-1"},
	} {
		r := run(t, "status -o=JSON "+line)
		f.mu.Lock()
		if s, query := r.status(t), f.queries[len(f.queries)-1]; r.code != 0 || s.Namespace != want.namespace || query != want.query {
			t.Errorf("%s: exit code %d, namespace %q, query %q; want %+v", line, r.code, s.Namespace, query, want)
		}
		f.mu.Unlock()
	}
}

func TestWrongCommandLinesSayWhatToType(t *testing.T) {
	newFixture(t)
	const oneObject = "pvc/NAME or node/NAME"
	for line, want := range map[string]string{
		"db-0":                   oneObject,
		"pods":                   oneObject,
		"pod/":                   oneObject,
		"svc/db":                 oneObject,
		"pod/db-0 pod/db-1":      oneObject,
		"pod shop/db-0":          "-n gives the namespace",
		"pod/db-0 -A":            "use -n in place of -A",
		"-n Shop":                "--namespace=Shop: not the name of a namespace",
		"-n -A":                  "--namespace=-A",
		"-o jsonpath={.pods}":    "use wide, json or yaml",
		"--color=yes":            "use auto, always or never",
		"--request-timeout=1min": "such as 10s",
		"--request-timeout=-1s":  "such as 10s",
		"--follow":               "unknown flag: --follow",
		"-o":                     "needs an argument",
	} {
		run(t, "status "+line).want(t, exitUsage, want, "; see ha-sidecar status --help")
	}
}

func TestCompletion(t *testing.T) {
	f := newFixture(t)
	for path, name := range map[string]string{"/shop/pods": "db-0", "/kafka/pods": "broker-0", "/v1/nodes": "worker-1", "/v1/namespaces": "kafka"} {
		f.faults[path] = func(w http.ResponseWriter, _ *http.Request) {
			writeJSON(w, http.StatusOK, map[string]any{
				"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadataList", "items": []any{map[string]any{"metadata": map[string]string{"name": name}}},
			})
		}
	}
	f.faults["/secret/pods"] = forbid
	// The last line is cobra's directive: 4 offers no files, and 6 adds no blank either.
	for line, want := range map[string]string{
		"":                        "pod/ sts/ deploy/ pvc/ node/ :6",
		"pod/d":                   "pod/db-0 :4",
		"po/":                     "po/db-0 :4",
		"pod ":                    "db-0 :4",
		"-n kafka pod/":           "pod/broker-0 :4",
		"-n secret pod/":          ":4",
		"node/":                   "node/worker-1 :4",
		"pod/db-0 ":               ":4",
		"-n ":                     "kafka :4",
		"--ha-sidecar-namespace ": "kafka :4",
		"--context ":              "plain shop :4",
		"-o ":                     "wide json yaml :4",
		"--color=":                "auto always never :4",
	} {
		r := runWith(t.Context(), strings.Split("__complete status "+line, " ")...)
		if got := strings.Join(strings.Fields(r.stdout), " "); got != want {
			t.Errorf("%q is completed by %q, want %q", line, got, want)
		}
	}
}
