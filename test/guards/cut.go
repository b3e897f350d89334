package main

import (
	"fmt"
	"go/ast"
	"slices"
)

// Compiling a package once per guard would dominate the run time. Instead it is compiled once, and each
// guarded function first checks whether to run its unguarded variant. That does not work outside
// functions, or in functions that recover, which must be deferred directly. Such a guard is standalone,
// and gets its own build.

// outVariable is the environment variable that names the removed guard.
const outVariable = "GUARD_OUT"

// cut is a guard and the code without it.
type cut struct {
	*guard
	err        error             // why the guard cannot be removed
	files      []*file           // without the guard
	switches   map[*pkg][]change // changes that remove it at run time
	standalone bool
}

// removeGuard computes the code without a guard.
func (g *guard) removeGuard(code map[string]*pkg) cut {
	c := cut{guard: g, switches: map[*pkg][]change{}}
	for _, t := range g.tests {
		if !slices.Contains(code[t.pkg].tests, t.name) {
			c.err = fmt.Errorf("%s has no test %s", t.pkg, t.name)
			return c
		}
	}
	changes, decls := map[*pkg][]change{}, map[*pkg][]decl{}
	for _, e := range g.edits {
		p := code[e.pkg]
		change, d, err := p.place(e)
		if err != nil {
			c.err = err
			return c
		}
		changes[p] = append(changes[p], change)
		if !slices.ContainsFunc(decls[p], func(o decl) bool { return o.fn == d.fn }) {
			decls[p] = append(decls[p], d)
		}
		c.standalone = c.standalone || !d.switchable(change)
	}
	for p := range changes {
		files, err := p.change(changes[p])
		if err != nil {
			c.err = err
			return c
		}
		c.files = append(c.files, files...)
		for _, d := range decls[p] {
			if !c.standalone {
				c.switches[p] = append(c.switches[p], d.switched(g.name, files))
			}
		}
	}
	return c
}

// switchable reports whether a change to a function can be selected at run time.
func (d decl) switchable(c change) bool {
	return d.fn != nil && d.name != "init" && c.start > d.file.offset(d.fn.Body.Lbrace) &&
		!slices.ContainsFunc(d.tokens, func(w lexeme) bool { return w.text == "recover" })
}

// switched returns the change that makes a function run its unguarded variant when the guard is removed.
// The variant keeps the named results.
func (d decl) switched(guard string, others []*file) change {
	var body, results string
	for _, f := range others {
		for _, o := range f.ast.Decls {
			if fn, ok := o.(*ast.FuncDecl); ok && f.path == d.file.path && funcName(fn) == d.name {
				body = f.text(fn.Body)
			}
		}
	}
	text := "func() " + body + "(); return"
	if d.fn.Type.Results != nil {
		results = d.file.text(d.fn.Type.Results)
		text = "return func() " + results + " " + body + "()"
	}
	at := d.file.offset(d.fn.Body.Lbrace) + 1
	return change{d.file, at, at, fmt.Sprintf(" if guardOut == %q { %s }; ", guard, text)}
}

// together returns the modified files in which every guard that is not standalone can be switched off.
func together(cuts []cut) ([]*file, error) {
	changes := map[*pkg][]change{}
	for _, c := range cuts {
		if c.err != nil {
			continue
		}
		for p, switches := range c.switches {
			changes[p] = append(changes[p], switches...)
		}
	}
	var files []*file
	for p, changes := range changes {
		f := p.files[0]
		top, end := f.offset(f.ast.Name.End()), len(f.code)
		changed, err := p.change(append(changes,
			change{f, top, top, `; import guardOS "os"`},
			change{f, end, end, fmt.Sprintf("\nvar guardOut = guardOS.Getenv(%q)\n", outVariable)}))
		if err != nil {
			return nil, fmt.Errorf("%s with all its guards: %w", p.path, err)
		}
		files = append(files, changed...)
	}
	return files, nil
}
