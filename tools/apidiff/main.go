// Command apidiff compares the exported API of two trees of one module, and prints
// what callers of the old one could not do with the new one, a line each.
//
//	apidiff OLD NEW PATTERN...
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

func main() {
	if len(os.Args) < 4 {
		fmt.Fprintln(os.Stderr, "usage: apidiff OLD NEW PATTERN...")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		fmt.Fprintf(os.Stderr, "apidiff: %v\n", err)
		os.Exit(1)
	}
}

func run(oldDir, newDir string, patterns []string) error {
	old, err := load(oldDir, patterns)
	if err != nil {
		return fmt.Errorf("loading %s: %w", oldDir, err)
	}
	now, err := load(newDir, patterns)
	if err != nil {
		return fmt.Errorf("loading %s: %w", newDir, err)
	}
	for path, was := range old {
		is := now[path]
		if is == nil {
			fmt.Printf("%s: removed\n", path)
			continue
		}
		for _, change := range apidiff.Changes(was.Types, is.Types).Changes {
			if !change.Compatible {
				fmt.Printf("%s.%s\n", path, change.Message)
			}
		}
	}
	return nil
}

// forgetFolder lets an internal package move. A caller can name its types only through exported aliases, but apidiff
// would compare their paths.
func forgetFolder(p *packages.Package) {
	if p.Module != nil && p.Module.Main && strings.HasPrefix(p.PkgPath, p.Module.Path+"/internal/") {
		*p.Types = *types.NewPackage("internal/"+p.Name, p.Name)
	}
}

// parserFor returns a parser that drops the bodies of functions in files outside the absolute path tree. They are no
// part of an API, and checking those of the dependencies takes most of the time.
func parserFor(tree string) func(*token.FileSet, string, []byte) (*ast.File, error) {
	return func(files *token.FileSet, name string, source []byte) (*ast.File, error) {
		file, err := parser.ParseFile(files, name, source, parser.SkipObjectResolution)
		if err != nil || strings.HasPrefix(name, tree+string(filepath.Separator)) {
			return file, err
		}

		for _, declaration := range file.Decls {
			if function, ok := declaration.(*ast.FuncDecl); ok {
				function.Body = nil
			}
		}
		return file, nil
	}
}

// load type-checks the packages of a tree, but for internal ones.
func load(dir string, patterns []string) (map[string]*packages.Package, error) {
	tree, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}

	const mode = packages.NeedName | packages.NeedTypes | packages.NeedImports | packages.NeedDeps | packages.NeedModule
	loaded, err := packages.Load(&packages.Config{Dir: tree, Mode: mode, ParseFile: parserFor(tree)}, patterns...)
	if err != nil {
		return nil, err
	}
	packages.Visit(loaded, nil, forgetFolder)
	found := map[string]*packages.Package{}
	for _, p := range loaded {
		if len(p.Errors) > 0 {
			return nil, p.Errors[0]
		}
		if !strings.Contains(p.PkgPath, "/internal/") && p.Name != "main" {
			found[p.PkgPath] = p
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("no packages match %v", patterns)
	}
	return found, nil
}
