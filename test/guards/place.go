package main

import (
	"fmt"
	"go/ast"
	"go/scanner"
	"go/token"
	"slices"
	"strings"
)

// lexeme is a Go token and its position.
type lexeme struct {
	text       string
	start, end int
}

// tokenize returns the tokens of Go code, except those that depend on layout: comments, and trailing
// commas and semicolons.
func tokenize(code []byte, from int) []lexeme {
	var s scanner.Scanner
	fset := token.NewFileSet()
	file := fset.AddFile("", -1, len(code))
	s.Init(file, code, func(token.Position, string) {}, 0)
	var found []lexeme
	for {
		pos, tok, text := s.Scan()
		if tok.IsOperator() {
			text = tok.String()
		}
		if n := len(found) - 1; n >= 0 && closes(tok) && (found[n].text == "," || found[n].text == ";") {
			found = found[:n]
		}
		if tok == token.EOF {
			return found
		}
		start := from + file.Offset(pos)
		found = append(found, lexeme{text, start, start + len(text)})
	}
}

func closes(tok token.Token) bool {
	return tok == token.RPAREN || tok == token.RBRACK || tok == token.RBRACE || tok == token.EOF
}

// decl is a function, a method, or a package-level variable, constant or type.
type decl struct {
	name   string
	file   *file
	tokens []lexeme
	fn     *ast.FuncDecl // nil if it is no function
}

// declsOf lists what a file declares.
func declsOf(f *file) []decl {
	var decls []decl
	add := func(name string, n ast.Node) {
		start, end := f.offset(n.Pos()), f.offset(n.End())
		fn, _ := n.(*ast.FuncDecl)
		decls = append(decls, decl{name, f, tokenize(f.code[start:end], start), fn})
	}
	for _, d := range f.ast.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			add(funcName(d), d)
		case *ast.GenDecl:
			for _, s := range d.Specs {
				n := ast.Node(s)
				if !d.Lparen.IsValid() {
					n = d
				}
				switch s := s.(type) {
				case *ast.ValueSpec:
					for _, name := range s.Names {
						add(name.Name, n)
					}
				case *ast.TypeSpec:
					add(s.Name.Name, n)
				}
			}
		}
	}
	return decls
}

// funcName is the name of a function, or Type.method.
func funcName(d *ast.FuncDecl) string {
	if d.Recv == nil {
		return d.Name.Name
	}
	t := d.Recv.List[0].Type
	for {
		switch of := t.(type) {
		case *ast.StarExpr:
			t = of.X
		case *ast.IndexExpr:
			t = of.X
		case *ast.IndexListExpr:
			t = of.X
		case *ast.Ident:
			return of.Name + "." + d.Name.Name
		default:
			return d.Name.Name
		}
	}
}

// change is a piece of a file, and what replaces it.
type change struct {
	file       *file
	start, end int
	text       string
}

// place locates an edit in the code.
func (p *pkg) place(e edit) (change, decl, error) {
	old := tokenize([]byte(e.old), 0)
	var here []decl
	for _, d := range p.decls {
		if d.name == e.decl {
			here = append(here, d)
		}
	}
	if len(here) == 0 {
		return change{}, decl{}, fmt.Errorf("%s has no %s; %s", e.pkg, e.decl, p.nearest(here, old))
	}
	var found []change
	var in []decl
	for _, d := range here {
		for _, i := range placesOf(old, d.tokens) {
			c := change{d.file, d.tokens[i].start, d.tokens[i+len(old)-1].end, strings.TrimSuffix(e.new, "\n")}
			if strings.HasSuffix(strings.TrimSpace(e.old), ",") && c.end < len(d.file.code) && d.file.code[c.end] == ',' {
				c.end++
			}
			found, in = append(found, c), append(in, d)
		}
	}
	switch {
	case len(found) == 0:
		return change{}, decl{}, fmt.Errorf("%s in %s does not have the code %q; %s", e.decl, e.pkg, oneLine(e.old), p.nearest(here, old))
	case e.nth == 0 && len(found) > 1:
		return change{}, decl{}, fmt.Errorf("%s in %s has the code %q %d times, first at %s and %s: write more of it, or its number behind the function",
			e.decl, e.pkg, oneLine(e.old), len(found), found[0].file.at(found[0].start), found[1].file.at(found[1].start))
	case e.nth > len(found):
		return change{}, decl{}, fmt.Errorf("%s in %s has the code %q %d times, not %d", e.decl, e.pkg, oneLine(e.old), len(found), e.nth)
	default:
		i := max(e.nth, 1) - 1
		return found[i], in[i], nil
	}
}

// placesOf returns the indexes at which old occurs in a declaration's tokens.
func placesOf(old, in []lexeme) []int {
	var found []int
	for i := 0; len(old) > 0 && i+len(old) <= len(in); i++ {
		if slices.EqualFunc(old, in[i:i+len(old)], sameText) {
			found = append(found, i)
		}
	}
	return found
}

func sameText(a, b lexeme) bool { return a.text == b.text }

// nearest describes the closest match for an edit in the package. Ties go to the first, starting with
// here, the declaration that the edit names.
func (p *pkg) nearest(here []decl, old []lexeme) string {
	var best decl
	var length, at int
	for _, d := range slices.Concat(here, p.decls) {
		if n, i := longestRun(old, d.tokens); n > length {
			best, length, at = d, n, d.tokens[i].start
		}
	}
	if length == 0 {
		return "nothing like it is in the package"
	}
	return fmt.Sprintf("the nearest is in %s at %s: %s", best.name, best.file.at(at), best.file.line(at))
}

// longestRun finds the longest common run of tokens, and its start in b.
func longestRun(a, b []lexeme) (length, at int) {
	for i := range a {
		for j := range b {
			n := 0
			for i+n < len(a) && j+n < len(b) && sameText(a[i+n], b[j+n]) {
				n++
			}
			if n > length {
				length, at = n, j
			}
		}
	}
	return length, at
}

func oneLine(code string) string { return strings.Join(strings.Fields(code), " ") }
