//go:build integration

package chart

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// declared is what the product's source says about its metrics.
type declared struct {
	// labels has, for each metric, the strings of the call that creates it. Its labels are among them.
	labels map[string]sets.Set[string]
	// packages has, for each metric, the name of the package that creates it.
	packages map[string]string
	// literals are all strings. The values of labels are among them.
	literals sets.Set[string]
}

func declaredMetrics(t *testing.T) declared {
	t.Helper()
	root, err := rig.Root()
	must(t, err)
	d := declared{labels: map[string]sets.Set[string]{"up": {}}, packages: map[string]string{}, literals: sets.Set[string]{}}
	for _, dir := range []string{"cmd/ha-sidecar", "internal", "pkg"} {
		must(t, filepath.WalkDir(filepath.Join(root, dir), func(name string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
			if err == nil {
				d.add(file)
			}
			return err
		}))
	}
	return d
}

func (d declared) add(file *ast.File) {
	d.literals.Insert(declaredStrings(file)...)
	// An inner call comes later, and so replaces an outer one.
	for node := range ast.Preorder(file) {
		if _, ok := node.(*ast.CallExpr); !ok {
			continue
		}
		all := declaredStrings(node)
		for _, name := range all {
			if strings.HasPrefix(name, "ha_sidecar_") || strings.HasPrefix(name, "controller_") {
				d.labels[name], d.packages[name] = sets.New(all...), file.Name.Name
			}
		}
	}
}

func declaredStrings(in ast.Node) (all []string) {
	for node := range ast.Preorder(in) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value)
			all = append(all, text)
		}
	}
	return all
}

var (
	querySelector  = regexp.MustCompile(`(\w*)\{([^}]*)\}`)
	queryMatcher   = regexp.MustCompile(`(\w+)[=!~]+"([^"]*)"`)
	queryGrouping  = regexp.MustCompile(`\bby \(([^)]*)\)`)
	queryName      = regexp.MustCompile(`\b(?:ha_sidecar|controller)_\w+`)
	queryHistogram = regexp.MustCompile(`_(sum|count|bucket)$`)
)

// matchesLiterals reports whether each alternative of a label's pattern matches a string of the product.
func (d declared) matchesLiterals(pattern string) bool {
	return !slices.ContainsFunc(strings.Split(pattern, "|"), func(alternative string) bool {
		return !slices.ContainsFunc(d.literals.UnsortedList(), regexp.MustCompile("^"+alternative+"$").MatchString)
	})
}

// check reports what a query uses and the product lacks, and selectors that would see other releases.
func (d declared) check(t *testing.T, query, job string) {
	t.Helper()
	if bare := queryName.FindString(querySelector.ReplaceAllString(query, "")); bare != "" {
		t.Errorf("%s has no selector in %s", bare, query)
	}
	target := sets.New("job", "pod", "node")      // from the PodMonitor
	available := target.Clone().Insert("cluster") // from a Prometheus with several clusters
	for _, selector := range querySelector.FindAllStringSubmatch(query, -1) {
		labels, exists := d.labels[queryHistogram.ReplaceAllString(selector[1], "")]
		available = available.Union(labels)
		if !strings.Contains(selector[2], `job="`+job) {
			t.Errorf("%s is not limited to the release", selector[0])
		}
		for _, matcher := range queryMatcher.FindAllStringSubmatch(selector[2], -1) {
			switch label, value := matcher[1], matcher[2]; {
			case label == "__name__":
				exists = slices.ContainsFunc(sets.List(sets.KeySet(d.labels)), regexp.MustCompile("^"+value+"$").MatchString)
			case label == "cluster" && value == "":
				// This tells the series of a Prometheus with several clusters from those of one.
			case !target.Has(label) && (!labels.Has(label) || !d.matchesLiterals(value)):
				t.Errorf("%s has no %s", selector[1], matcher[0])
			}
		}
		if !exists {
			t.Errorf("there is no metric %s", selector[0])
		}
	}
	for _, grouping := range queryGrouping.FindAllStringSubmatch(query, -1) {
		if !available.HasAll(strings.Split(grouping[1], ", ")...) {
			t.Errorf("no metric has the labels of %q in %s", grouping[0], query)
		}
	}
}

func TestQueriesUseOnlyTheProductsMetricsOfTheirRelease(t *testing.T) {
	t.Parallel()
	d := declaredMetrics(t)
	for _, alert := range alertsOfAllInstallations(t) {
		d.check(t, alert.Expr, alertJob+`"`)
	}
	for _, query := range dashboardQueries(t) {
		d.check(t, query.Expr, "$job")
	}
}

var queryLegendLabel = regexp.MustCompile(`\{\{(\w+)\}\}`)

func TestDashboardQueriesParseAndKeepTheLabelsOfTheirLegends(t *testing.T) {
	t.Parallel()
	var rules []any
	for i, query := range dashboardQueries(t) {
		rules = append(rules, map[string]string{"record": "query" + strconv.Itoa(i), "expr": asGrafana.Replace(query.Expr)})
		for _, label := range queryLegendLabel.FindAllStringSubmatch(query.LegendFormat, -1) {
			if kept := queryGrouping.FindStringSubmatch(query.Expr); kept == nil || !slices.Contains(strings.Split(kept[1], ", "), label[1]) {
				t.Errorf("%s drops the label %s", query.Expr, label[1])
			}
		}
	}
	promtool(t, map[string]any{"rules.yaml": map[string]any{"groups": []any{map[string]any{"name": "dashboard", "rules": rules}}}}, "check rules rules.yaml")
}
