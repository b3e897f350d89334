package main

import (
	"go/importer"
	"strings"
	"testing"
)

// Every variable and import is used only on lines that contain "out", which the test removes.
func TestUnusedVariablesCompile(t *testing.T) {
	for name, body := range map[string]string{
		"a statement":        "x := 1\nout(x)",
		"two at once":        "x, y := 1, 2\nout(x, y)",
		"a declaration":      "var x int\nout(x)",
		"an if":              "if x := 1; true {\nout(x)\n}",
		"an else":            "if x := 1; true {\n} else {\nout(x)\n}",
		"a range":            "for x := range 3 {\nout(x)\n}",
		"a loop":             "for x, y := 1, 2; y < 3; y++ {\nout(x)\n}",
		"a case":             "switch {\ncase true:\nx := 1\nout(x)\n}",
		"a receive":          "select {\ncase x := <-make(chan int):\nout(x)\n}",
		"a function literal": "f := func() {\nx := 1\nout(x)\n}\nf()",
	} {
		code := "package p\n\nfunc out(...int) {}\n\nfunc f() {\n" + body + "\n}\n"
		line := body[strings.Index(body, "out("):]
		line, _, _ = strings.Cut(line, "\n")
		p := packageOf(t, code)
		p.imports = importer.Default()
		g := guard{edits: []edit{{pkg: "./p", decl: "f", old: line}}}
		if c := g.removeGuard(map[string]*pkg{"./p": p}); c.err != nil {
			t.Errorf("%s: %v", name, c.err)
		}
	}
}

func TestOtherFilesAreCheckedOnlyIfAChangeCanBreakThem(t *testing.T) {
	p := packageOf(t, "package p\n\nfunc f(n int) int {\nreturn n + 1\n}\n")
	p.imports = importer.Default()
	caller, err := p.parse("/p/caller.go", []byte("package p\n\nimport \"errors\"\n\nfunc g() (int, error) {\nreturn f(1), errors.ErrUnsupported\n}\n"))
	if err != nil {
		t.Fatal(err)
	}
	p.files = append(p.files, caller)
	remove := func(e edit) cut {
		e.pkg = "./p"
		e.decl = "f"
		g := guard{edits: []edit{e}}
		return g.removeGuard(map[string]*pkg{"./p": p})
	}

	if c := remove(edit{old: "+ 1"}); c.err != nil || len(c.files) != 1 {
		t.Errorf("a change in the body alters %d files, with the error %v", len(c.files), c.err)
	}
	if c := remove(edit{old: "n int", new: "n, m int"}); c.err == nil || !strings.Contains(c.err.Error(), "caller.go") {
		t.Errorf("a change of the signature gives %v, want an error in caller.go", c.err)
	}
}

func TestOverlap(t *testing.T) {
	g := guard{edits: []edit{{pkg: "./p", decl: "T.f", old: "held && n"}, {pkg: "./p", decl: "T.f", old: "n > 1"}}}
	c := g.removeGuard(map[string]*pkg{"./p": packageOf(t, placed)})
	if c.err == nil || !strings.Contains(c.err.Error(), "two places overlap at p.go:13") {
		t.Errorf("got %v, want an error of places that overlap", c.err)
	}
}
