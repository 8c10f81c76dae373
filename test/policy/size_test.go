package policy

import (
	"go/ast"
	"strings"
	"testing"
)

// The limits. What is longer is split where a reader would look for the pieces.
const (
	maxFileLines = 600
	maxTestLines = 800 // tables and stories included
	maxFuncLines = 80
	maxMainLines = 60
	maxMethods   = 60
)

// TestSizes bounds files and functions; tables in tests are not functions.
func TestSizes(t *testing.T) {
	ex := except(map[string]string{})
	defer ex.check(t)
	for _, f := range source(t) {
		limit := maxFileLines
		if f.test {
			limit = maxTestLines
		}
		if isCommand(f.pkg) && !f.test {
			limit = maxMainLines
		}
		if f.lines > limit && !ex.has(f.path) {
			t.Errorf("%s: %d lines, at most %d", f.path, f.lines, limit)
		}
		if f.test {
			continue
		}
		for _, d := range f.ast.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || fn.Body == nil {
				continue
			}
			n := f.fset.Position(fn.End()).Line - f.fset.Position(fn.Pos()).Line + 1
			if n > maxFuncLines && !ex.has(f.path+" "+fn.Name.Name) {
				t.Errorf("%s: func %s has %d lines, at most %d", f.at(fn.Pos()), fn.Name.Name, n, maxFuncLines)
			}
		}
	}
}

// TestMethods bounds the methods of a type, as countMethods counts them. The numbers of larger types may only fall.
func TestMethods(t *testing.T) {
	larger := map[string]int{
		"batch/internal/rerun/replay.History": 69,
		"bench.speed":                         77,
		"process/ptrace.Frozen":               201,
		"process/fdkind.Inventory":            65,
		"journal.Journal":                     87,
		"journal/witness.caller":              72,
		"journal/witness.request":             75,
		"lamd/pod.supervisor":                 84,
		"migrate.builder":                     75,
		"pause.Pod":                           75,
		"scheduler.txn":                       79,
		"scheduler/conduct.conductor":         150,
	}
	methods := countMethods(source(t))
	delete(methods, "internal/kernel.Sys") // one for each system call
	for name, n := range methods {
		if limit := max(maxMethods, larger[name]); n > limit {
			t.Errorf("%s has %d methods, with embedded ones and functions that take it first, at most %d: give a part of its state a type of its own", name, n, limit)
		}
	}
	for name, limit := range larger {
		if methods[name] < limit {
			t.Errorf("%s has only %d methods: lower its limit of %d", name, methods[name], limit)
		}
	}
}

// TestPackageComments: every package says what it is for, in one place.
func TestPackageComments(t *testing.T) {
	doc := map[string][]*file{}
	for _, f := range source(t) {
		if f.test {
			continue
		}
		if _, ok := doc[f.pkg]; !ok {
			doc[f.pkg] = nil
		}
		if f.ast.Doc == nil {
			continue
		}
		doc[f.pkg] = append(doc[f.pkg], f)
		want := "Package " + f.ast.Name.Name + " "
		if f.ast.Name.Name == "main" {
			want = "Command "
		}
		if !strings.HasPrefix(f.ast.Doc.Text(), want) {
			t.Errorf("%s: the package comment does not begin with %q", f.at(f.ast.Doc.Pos()), want)
		}
	}
	for pkg, files := range doc {
		switch len(files) {
		case 0:
			t.Errorf("%s: no package comment", pkg)
		case 1:
		default:
			t.Errorf("%s: %d package comments, %s and %s: keep one", pkg, len(files), files[0].path, files[1].path)
		}
	}
}

// TestExportedComments: what is exported is explained.
func TestExportedComments(t *testing.T) {
	for _, f := range source(t) {
		if f.test || f.ast.Name.Name == "main" {
			continue
		}
		for _, d := range f.ast.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				if d.Name.IsExported() && exportedRecv(d) && d.Doc == nil {
					t.Errorf("%s: %s is exported and has no comment", f.at(d.Pos()), d.Name.Name)
				}
			case *ast.GenDecl:
				for _, s := range d.Specs {
					undocumented(t, f, d, s)
				}
			}
		}
	}
}

// exportedRecv reports whether fn is a function, or a method of an exported type.
func exportedRecv(fn *ast.FuncDecl) bool {
	return fn.Recv == nil || ast.IsExported(receiver(fn))
}

// receiver returns the name of a method's type; "" for a function.
func receiver(fn *ast.FuncDecl) string {
	if fn.Recv == nil || len(fn.Recv.List) == 0 {
		return ""
	}
	_, name := splitTypeName(fn.Recv.List[0].Type)
	return name
}

// undocumented reports exported names of one declaration without a comment of
// their own, of their line or of their group.
func undocumented(t *testing.T, f *file, d *ast.GenDecl, s ast.Spec) {
	t.Helper()
	switch s := s.(type) {
	case *ast.TypeSpec:
		if s.Name.IsExported() && s.Doc == nil && d.Doc == nil {
			t.Errorf("%s: type %s is exported and has no comment", f.at(s.Pos()), s.Name.Name)
		}
	case *ast.ValueSpec:
		for _, n := range s.Names {
			if n.IsExported() && s.Doc == nil && s.Comment == nil && d.Doc == nil {
				t.Errorf("%s: %s is exported and has no comment", f.at(n.Pos()), n.Name)
			}
		}
	}
}
