package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// inventory has the names of all tests, by directory and tier.
type inventory map[string]map[string][]string

// testName matches the functions that `go test -run` selects from.
var testName = regexp.MustCompile(`^(Test|Fuzz|Example)($|\P{Ll})`)

// scan finds the tests of a module. It passes over the names that the go command ignores.
func scan(module fs.FS) (inventory, error) {
	all := inventory{}
	err := fs.WalkDir(module, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		ignored := name != "." && (d.Name() == "testdata" || strings.ContainsAny(d.Name()[:1], "._"))
		if ignored && d.IsDir() {
			return fs.SkipDir
		}
		if ignored || !strings.HasSuffix(name, "_test.go") {
			return nil
		}
		source, err := fs.ReadFile(module, name)
		if err != nil {
			return err
		}
		return all.add(name, source)
	})
	if err != nil {
		return nil, fmt.Errorf("list the tests: %w", err)
	}
	return all, nil
}

// add enters the tests of one file.
func (all inventory) add(name string, source []byte) error {
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	dir := path.Dir(name)
	for _, d := range file.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok || fn.Recv != nil || fn.Name.Name == "TestMain" || !testName.MatchString(fn.Name.Name) {
			continue
		}
		if all[dir] == nil {
			all[dir] = map[string][]string{}
		}
		mark := markOf(fn)
		all[dir][mark] = append(all[dir][mark], fn.Name.Name)
	}
	return nil
}

// markOf returns the tier that the first statement of a test names.
func markOf(fn *ast.FuncDecl) string {
	if fn.Body == nil || len(fn.Body.List) == 0 {
		return quick
	}
	if first, ok := fn.Body.List[0].(*ast.ExprStmt); ok {
		if call, ok := first.X.(*ast.CallExpr); ok {
			if mark, ok := strings.CutPrefix(types.ExprString(call.Fun), "tier."); ok {
				return strings.ToLower(mark)
			}
		}
	}
	return quick
}
