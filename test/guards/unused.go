package main

import (
	"go/ast"
	"go/token"
)

// useOf returns a change that silences the unused variable or import declared at pos.
func useOf(f *file, pos token.Pos) (c change, ok bool) {
	if pos < f.ast.FileStart || pos >= f.ast.FileEnd {
		return c, false
	}
	for _, s := range f.ast.Imports {
		if s.Pos() == pos {
			start, end := f.offset(s.Pos()), f.offset(s.Path.Pos())
			return change{f, start, end, "_ "}, true
		}
	}
	var name string
	at := token.NoPos // the innermost place for a statement that sees the variable
	after := func(list []ast.Stmt) {
		for _, s := range list {
			if s.Pos() <= pos && pos < s.End() {
				at = s.End()
			}
		}
	}
	within := func(body *ast.BlockStmt) {
		if pos < body.Pos() {
			at = body.Lbrace + 1
		}
	}
	ast.Inspect(f.ast, func(n ast.Node) bool {
		if n == nil || pos < n.Pos() || pos >= n.End() {
			return false
		}
		switch n := n.(type) {
		case *ast.BlockStmt:
			after(n.List)
		case *ast.CaseClause:
			after(n.Body)
		case *ast.CommClause:
			at = n.Colon + 1
			after(n.Body)
		case *ast.IfStmt:
			within(n.Body)
		case *ast.ForStmt:
			within(n.Body)
		case *ast.RangeStmt:
			within(n.Body)
		case *ast.Ident:
			name = n.Name
		}
		return true
	})
	if name == "" || !at.IsValid() {
		return c, false
	}
	start := f.offset(at)
	return change{f, start, start, "; _ = " + name + ";"}, true
}
