package move

import (
	"cmp"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write docs/reference/reasons.md from the table of reasons")

// constantsOf returns the values of a package's constants of one type.
func constantsOf(t *testing.T, dir, typeName string) (values []Reason) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, "*.go"))
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if spec, ok := n.(*ast.ValueSpec); ok && spec.Type != nil && types.ExprString(spec.Type) == typeName {
				for _, value := range spec.Values {
					if lit, ok := value.(*ast.BasicLit); ok {
						text, _ := strconv.Unquote(lit.Value)
						values = append(values, Reason(text))
					}
				}
			}
			return true
		})
	}
	if len(values) == 0 {
		t.Fatalf("%s has no constants of type %s", dir, typeName)
	}
	return values
}

func TestEveryReasonHasOneRowAndEveryRowAReason(t *testing.T) {
	declared := map[Reason]bool{}
	for _, reason := range constantsOf(t, ".", "Reason") {
		declared[reason] = true
	}
	for _, row := range rows {
		if !declared[row.Reason] {
			t.Errorf("the row of %s has no constant, or is not the only one", row.Reason)
		}
		delete(declared, row.Reason)
	}
	for reason := range declared {
		t.Errorf("%s has no row", reason)
	}
}

func TestEventMessage(t *testing.T) {
	for f, want := range map[Finding]string{
		{Reason: ScopeInvalid}:                                   "ha-sidecar.io/failover has an unknown value; set it to enabled or disabled",
		{Reason: ScopeInvalid, Detail: "pod a has x"}:            "pod a has x; set it to enabled or disabled",
		{Reason: HoldOff, Detail: "it waits"}:                    "it waits",
		{Reason: NoFence, Detail: "it stays", Remedy: "do this"}: "it stays; do this; kubectl ha-sidecar status shows the quickest safe way out",
	} {
		if got := f.EventMessage(Subject{}); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestUnknownReasonRefuses(t *testing.T) {
	if row := Reason("Unheard").Row(); row.Effect != Refuses {
		t.Errorf("%+v", row)
	}
}

const pageHead = `# Reasons

*For ` + "`ha-sidecar cluster`" + ` and the sidecar.*

<!-- Generated from internal/moving/move by "go test ./internal/moving/move -rewrite". -->

A reason says why a pod is moved, or why not. Reasons appear in [events](events.md), in the answers of
[status](../operate/status.md), and as the label ` + "`reason`" + ` of [metrics](metrics.md).
What to do depends on the node, so ` + "`kubectl ha-sidecar status pod/NAME`" + ` gives the remedy. For example, it advises no reboot that would stop etcd.
Cases that you answer in the same way share a reason, and its message says which case it is.
`

// setting matches the flags, annotations and taints in a sentence.
var setting = regexp.MustCompile("`[^`]*`|" + `(--|ha-sidecar\.io/|node\.kubernetes\.io/)[a-z-]+(=[a-z-]+)?`)

func markSettings(line string) string {
	return setting.ReplaceAllStringFunc(line, func(match string) string { return "`" + strings.Trim(match, "`") + "`" })
}

func renderPage() string {
	var page strings.Builder
	page.WriteString(pageHead)
	for _, section := range []struct {
		effect      Effect
		title, text string
	}{
		{Refuses, "Refused", "The pod stays until the cause is removed. If it is down, the critical alert fires."},
		{Reports, "Reported", "There is nothing that ha-sidecar can move."},
		{Permits, "Moved", "These explain a move."},
	} {
		fmt.Fprintf(&page, "\n## %s\n\n%s\n\n| Reason | Meaning |\n|---|---|\n", section.title, section.text)
		for _, row := range rows {
			if row.Effect == section.effect {
				page.WriteString(markSettings(fmt.Sprintf("| %s | %s |\n", row.Reason, row.Meaning)))
			}
		}
	}
	page.WriteString(waitsHead)
	for _, w := range waits {
		after := cmp.Or(w.Deadline.SetBy, strings.Replace(w.Deadline.After.String(), "m0s", "m", 1))
		page.WriteString(markSettings(fmt.Sprintf("| %s | %s | %s |\n", w.Reason, w.Meaning, Join("; then ", after, w.Deadline.Then))))
	}
	return page.String()
}

const waitsHead = `
## Delayed

A move, a hold or a fence goes on by itself when the cause has passed. Each wait has a deadline. If it is safe to go on at that time, the table says what happens then.
Otherwise the wait becomes the problem WaitOverdue of [status](../operate/status.md), which has an alert. ha-sidecar never assumes that a node has stopped writing just because time has passed.

| Reason | Meaning | Deadline |
|---|---|---|
`

func TestEveryRowIsComplete(t *testing.T) {
	for _, row := range rows {
		delays := row.Effect == Delays
		keepsNoPodDown := row.Effect == Permits || slices.Contains([]Reason{"Degraded", "Suspect", "NotAttached"}, row.Reason)
		mayLast := !keepsNoPodDown && row.Deadline.Then == ""
		for fault, found := range map[string]bool{
			"no effect":  row.Effect == "",
			"no meaning": row.Meaning == "",
			"a deadline that does not fit its effect": delays != (row.Deadline.After > 0),
			"no remedy, although it may last":         mayLast && row.Remedy == "",
			"a reboot that is not its Action":         strings.Contains(row.Remedy, "reboot") != (row.Action == Reboot),
		} {
			if found {
				t.Errorf("the row of %s has %s", row.Reason, fault)
			}
		}
	}
}

func TestPageOfReasonsIsMadeFromTheTable(t *testing.T) {
	const path = "../../../docs/reference/reasons.md"
	want := renderPage()
	for _, row := range rows {
		if !strings.Contains(want, "| "+string(row.Reason)+" |") {
			t.Errorf("the page has no section for %s", row.Reason)
		}
	}
	if *rewrite {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("docs/reference/reasons.md is out of date (%v): run go test ./internal/moving/move -rewrite", err)
	}
}

func TestRemediesForStorageWithoutAFence(t *testing.T) {
	for _, usual := range []string{NoFence.Forecast().Remedy, NoPowerFence.Forecast().Remedy, AddOutlets} {
		remedy := WithoutStorageFence(usual)
		if strings.Contains(remedy, "fence test") || strings.Contains(remedy, "storage fence") || !strings.Contains(remedy, "power") {
			t.Error(remedy)
		}
	}
}
