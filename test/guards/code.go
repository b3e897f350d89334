package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
)

// pkg is a package of the product, as it is in the working tree.
type pkg struct {
	path    string // as go list names it
	fset    *token.FileSet
	files   []*file
	decls   []decl
	tests   []string // names of its test functions
	imports types.Importer
}

type file struct {
	path string
	code []byte
	fset *token.FileSet
	ast  *ast.File
}

func (f *file) offset(p token.Pos) int { return f.fset.Position(p).Offset }

func (f *file) text(n ast.Node) string {
	return string(f.code[f.offset(n.Pos()):f.offset(n.End())])
}

// at names the line of an offset, as file:line.
func (f *file) at(offset int) string {
	return fmt.Sprintf("%s:%d", filepath.Base(f.path), 1+bytes.Count(f.code[:offset], []byte("\n")))
}

// line is the text of the line of an offset.
func (f *file) line(offset int) string {
	start := bytes.LastIndexByte(f.code[:offset], '\n') + 1
	line, _, _ := bytes.Cut(f.code[start:], []byte("\n"))
	return string(bytes.TrimSpace(line))
}

// listed holds the fields we need from go list.
type listed struct {
	Dir, ImportPath, Export            string
	GoFiles, TestGoFiles, XTestGoFiles []string
	DepOnly                            bool
}

// load reads the packages of the guards and of their tests, by their names in the guards.
func load(ctx context.Context, root string, guards []*guard) (map[string]*pkg, error) {
	var names []string
	for _, g := range guards {
		for _, e := range g.edits {
			names = append(names, e.pkg)
		}
		for _, t := range g.tests {
			names = append(names, t.pkg)
		}
	}
	slices.Sort(names)
	byModule := map[string][]string{}
	for _, name := range slices.Compact(names) {
		module := moduleOf(root, name)
		byModule[module] = append(byModule[module], name)
	}
	code := map[string]*pkg{}
	for module, names := range byModule {
		loaded, err := loadModule(ctx, root, module, names)
		if err != nil {
			return nil, err
		}
		maps.Copy(code, loaded)
	}
	return code, nil
}

// moduleOf returns the folder of the go.mod that a package belongs to.
func moduleOf(root, name string) string {
	for dir := filepath.Clean(name); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(root, dir, "go.mod")); err == nil {
			return filepath.Join(root, dir)
		}
	}
	return root
}

// foldersOf names packages in a way that holds in any module.
func foldersOf(root string, names []string) (folders []string) {
	for _, name := range names {
		folders = append(folders, filepath.Join(root, name))
	}
	return folders
}

func loadModule(ctx context.Context, root, module string, names []string) (map[string]*pkg, error) {
	// The code that together adds imports os.
	args := append([]string{"list", "-tags=integration", "-e", "-export", "-deps", "-json=Dir,ImportPath,Export,GoFiles,TestGoFiles,XTestGoFiles,DepOnly", "--", "os"}, foldersOf(root, names)...)
	cmd := exec.CommandContext(ctx, goCommand(), args...)
	cmd.Dir, cmd.Env, cmd.Stderr = module, append(os.Environ(), "CGO_ENABLED=0"), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("listing the packages of the guards: %w", err)
	}
	exports, byDir := map[string]string{}, map[string]listed{}
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var l listed
		if err := d.Decode(&l); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("reading the list of packages: %w", err)
		}
		exports[l.ImportPath] = l.Export
		if !l.DepOnly {
			byDir[l.Dir] = l
		}
	}
	code := map[string]*pkg{}
	for _, name := range names {
		// A missing package has no files, so its guards do not match.
		if code[name], err = parsePackage(byDir[filepath.Join(root, name)], exports); err != nil {
			return nil, err
		}
	}
	return code, nil
}

func goCommand() string {
	if command := os.Getenv("GO"); command != "" {
		return command
	}
	return "go"
}

func parsePackage(l listed, exports map[string]string) (*pkg, error) {
	p := &pkg{path: l.ImportPath, fset: token.NewFileSet()}
	p.imports = importer.ForCompiler(p.fset, "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(exports[path])
	})
	for _, name := range l.GoFiles {
		path := filepath.Join(l.Dir, name)
		code, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		f, err := p.parse(path, code)
		if err != nil {
			return nil, err
		}
		p.files = append(p.files, f)
		p.decls = append(p.decls, declsOf(f)...)
	}
	for _, name := range slices.Concat(l.TestGoFiles, l.XTestGoFiles) {
		code, err := os.ReadFile(filepath.Join(l.Dir, name))
		if err != nil {
			return nil, err
		}
		for _, test := range testFunc.FindAllSubmatch(code, -1) {
			p.tests = append(p.tests, string(test[1]))
		}
	}
	return p, nil
}

var testFunc = regexp.MustCompile(`(?m)^func (Test\w*)\(`)

func (p *pkg) parse(path string, code []byte) (*file, error) {
	parsed, err := parser.ParseFile(p.fset, path, code, parser.SkipObjectResolution)
	return &file{path, code, p.fset, parsed}, err
}

// change applies changes and returns the modified files. It adds dummy uses of unused variables and
// imports, so that the files compile.
func (p *pkg) change(changes []change) ([]*file, error) {
	files, err := p.apply(p.files, changes)
	if err != nil {
		return nil, err
	}
	// A change inside a function cannot break the functions of other files, and checking those takes most of the time.
	skipOthers := !slices.ContainsFunc(changes, isOutsideFunctions)
	unused, err := p.check(files, skipOthers)
	if err == nil && len(unused) > 0 {
		if files, err = p.apply(files, unused); err == nil {
			_, err = p.check(files, skipOthers)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("does not compile: %w", err)
	}
	return slices.DeleteFunc(files, func(f *file) bool { return slices.Contains(p.files, f) }), nil
}

// apply returns the files with the changes made. Files without one stay the same.
func (p *pkg) apply(files []*file, changes []change) ([]*file, error) {
	slices.SortFunc(changes, func(a, b change) int { return b.start - a.start })
	files = slices.Clone(files)
	for i, f := range files {
		code, before := f.code, len(f.code)+1
		for _, c := range changes {
			if c.file != f {
				continue
			}
			if c.end > before {
				return nil, fmt.Errorf("two places overlap at %s", f.at(c.start))
			}
			code, before = slices.Concat(code[:c.start], []byte(c.text), code[c.end:]), c.start
		}
		if before > len(f.code) {
			continue
		}
		changed, err := p.parse(f.path, code)
		if err != nil {
			return nil, fmt.Errorf("does not compile: %w", err)
		}
		files[i] = changed
	}
	return files, nil
}

// isOutsideFunctions reports whether a change touches more than the body of one function.
func isOutsideFunctions(c change) bool {
	return !slices.ContainsFunc(c.file.ast.Decls, func(d ast.Decl) bool {
		fn, ok := d.(*ast.FuncDecl)
		return ok && fn.Body != nil && c.file.offset(fn.Body.Lbrace) < c.start && c.end <= c.file.offset(fn.Body.Rbrace)
	})
}

// withoutStatements returns a copy of a file in which the body of each function is "for {}", which fits any signature.
func withoutStatements(f *ast.File) *ast.File {
	outline := *f
	outline.Decls = slices.Clone(f.Decls)
	for i, d := range f.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok || fn.Body == nil {
			continue
		}

		begin, end := fn.Body.Lbrace, fn.Body.Rbrace
		loop := &ast.ForStmt{For: begin, Body: &ast.BlockStmt{Lbrace: begin, Rbrace: end}}
		stub := *fn
		stub.Body = &ast.BlockStmt{Lbrace: begin, List: []ast.Stmt{loop}, Rbrace: end}
		outline.Decls[i] = &stub
	}
	return &outline
}

// check type-checks the package, and returns changes that fix unused variables and imports. With skipOthers, it leaves
// out the statements of the files that have not changed.
func (p *pkg) check(files []*file, skipOthers bool) (unused []change, err error) {
	isSkipped := func(f *file) bool { return skipOthers && slices.Contains(p.files, f) }
	asts := make([]*ast.File, len(files))
	for i, f := range files {
		asts[i] = f.ast
		if isSkipped(f) {
			asts[i] = withoutStatements(f.ast)
		}
	}

	var problem error
	config := types.Config{Importer: p.imports, Error: func(err error) {
		var e types.Error
		if errors.As(err, &e) && e.Soft {
			for _, f := range files {
				c, ok := useOf(f, e.Pos)
				if !ok {
					continue
				}

				// The imports of a skipped file only seem to be unused.
				if !isSkipped(f) {
					unused = append(unused, c)
				}
				return
			}
		}
		problem = cmp.Or(problem, err)
	}}
	_, _ = config.Check(p.path, p.fset, asts, nil) // the error may only be about an unused name
	return unused, problem
}
