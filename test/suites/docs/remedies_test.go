package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
)

var (
	advisedFlag  = regexp.MustCompile(`\b(?:[Ss]et|set another|raise|lower|add|to|from|cluster with) (--[a-z-]+)`)
	advisedValue = regexp.MustCompile(`(?:^|[ ("])((?:cluster|driver|sidecar|provisioner|failover|health|nodeMonitor|monitoring|leaderElection|rbac)(?:\.[a-zA-Z]+)+)(?:[ ,;:=)"]|$)|\(([a-zA-Z.]+) in the chart`)
	// The chart decides the first two itself. The others are flags of status.
	flagsWithoutValue = []string{"--http-endpoint", "--leader-election-namespace", "--ha-sidecar-namespace", "--request-timeout"}
)

// remedyTexts returns the strings of each declaration that mentions a remedy, and all those of internal/moving/move.
func remedyTexts(t *testing.T, tree fs.FS, name string) (texts []string) {
	t.Helper()
	source, err := fs.ReadFile(tree, name)
	if err != nil {
		t.Fatal(err)
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, decl := range file.Decls {
		hasRemedy := strings.Contains(strings.ToLower(string(source[decl.Pos()-1:decl.End()-1])), "remedy")
		ast.Inspect(decl, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && strings.Contains(lit.Value, " ") {
				texts = append(texts, lit.Value)
			}
			return hasRemedy || strings.HasPrefix(name, "internal/moving/move/")
		})
	}
	return texts
}

func TestRemediesNameChartValuesThatExist(t *testing.T) {
	tree := os.DirFS("../../..")
	content, err := fs.ReadFile(tree, "deploy/kubernetes/ha-sidecar/values.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var values map[string]any
	if err := yaml.Unmarshal(content, &values); err != nil {
		t.Fatal(err)
	}
	var texts []string
	for _, pattern := range []string{"cmd/*/*/*.go", "internal/*/*/*.go", "pkg/*/*.go", "pkg/*/*/*.go"} {
		names, _ := fs.Glob(tree, pattern)
		for _, name := range names {
			if !strings.HasSuffix(name, "_test.go") {
				texts = append(texts, remedyTexts(t, tree, name)...)
			}
		}
	}
	checked := 0
	for _, text := range texts {
		named := advisedValue.FindAllStringSubmatch(text, -1)
		for _, m := range named {
			checked++
			if _, found, _ := unstructured.NestedFieldNoCopy(values, strings.Split(m[1]+m[2], ".")...); !found {
				t.Errorf("values.yaml lacks %s: %s", m[1]+m[2], text)
			}
		}
		flags := slices.DeleteFunc(advisedFlag.FindAllStringSubmatch(text, -1), func(m []string) bool { return slices.Contains(flagsWithoutValue, m[1]) })
		if len(flags) > len(named) {
			t.Errorf("a remedy advises a flag without its chart value: %s", text)
		}
	}
	if checked < 20 {
		t.Errorf("only %d values were found in remedies", checked)
	}
}
