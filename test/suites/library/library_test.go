// Package library tests that another module, which cannot import internal packages, can use all that pkg/ exports.
package library

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

func TestInternalTypesInTheAPIHaveAPublicName(t *testing.T) {
	found := api{usedIn: map[string][]string{}, aliased: map[string]bool{}}
	err := filepath.WalkDir("../../../pkg", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.Name() == "internal":
			return fs.SkipDir
		case filepath.Ext(name) != ".go", strings.HasSuffix(name, "_test.go"):
			return nil
		}
		return found.read(name)
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(found.usedIn["order.Table"]) == 0 {
		t.Fatal("the Order of the Configs was not found")
	}

	// Only ha-sidecar has several controllers that need an order. Another program leaves the field nil.
	delete(found.usedIn, "order.Table")

	for name, files := range found.usedIn {
		if !found.aliased[name] {
			t.Errorf("the internal type %s is in the API of %v: use another type, or export an alias and a constructor", name, files)
		}
	}
}

// api has the internal types that exported declarations name, each as package.Type.
type api struct {
	usedIn  map[string][]string
	aliased map[string]bool
}

func (a api) read(name string) error {
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	imports := internalImportsOf(file)
	ast.FileExports(file)
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			node.Body = nil
			return node.Recv == nil || isExported(node.Recv.List[0].Type)
		case *ast.ValueSpec:
			node.Values = nil
		case *ast.TypeSpec:
			if internal, ok := imports.typeOf(node.Type); ok && node.Assign.IsValid() {
				a.aliased[internal] = true
				return false
			}
		case *ast.SelectorExpr:
			if internal, ok := imports.typeOf(node); ok {
				a.usedIn[internal] = append(a.usedIn[internal], name)
			}
		}
		return true
	})
	return nil
}

// isExported goes by the first name in a receiver's type; any others are type parameters.
func isExported(receiver ast.Expr) bool {
	for node := range ast.Preorder(receiver) {
		if name, ok := node.(*ast.Ident); ok {
			return name.IsExported()
		}
	}
	return false
}

// internalImports has the names of internal packages by what a file calls them.
type internalImports map[string]string

func internalImportsOf(file *ast.File) internalImports {
	imports := internalImports{}
	for _, spec := range file.Imports {
		if !strings.Contains(spec.Path.Value, "/internal/") {
			continue
		}
		name := path.Base(strings.Trim(spec.Path.Value, `"`))
		if spec.Name != nil {
			imports[spec.Name.Name] = name
		} else {
			imports[name] = name
		}
	}
	return imports
}

func (imports internalImports) typeOf(expr ast.Expr) (name string, isInternal bool) {
	selector, ok := expr.(*ast.SelectorExpr)
	if !ok {
		return "", false
	}
	qualifier, ok := selector.X.(*ast.Ident)
	if !ok {
		return "", false
	}
	pkg, isInternal := imports[qualifier.Name]
	return pkg + "." + selector.Sel.Name, isInternal
}
