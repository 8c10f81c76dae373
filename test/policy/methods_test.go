package policy

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path"
	"strings"
	"testing"
)

// countMethods returns the size of each type, such as "pause.Pod", outside of tests. It is the sum of
//
//   - the type's methods, with those that it embeds from types of this module;
//   - the functions of the type's package that take it first, or after a context.
//
// So neither embedding nor turning methods into functions makes a type smaller. Functions of other packages
// see only exported names: they use the type, and are no part of it.
func countMethods(files []*file) map[string]int {
	index := typeIndex{methods: map[string][]string{}, embeds: map[string][]string{}, aliases: map[string]string{}}
	for _, f := range files {
		if !f.test {
			index.addTypes(f)
		}
	}
	counts := map[string]int{}
	for _, f := range files {
		for _, d := range f.ast.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok || f.test {
				continue
			}
			if name := index.resolveAlias(f.subjectOf(fn)); fn.Recv != nil {
				index.methods[name] = append(index.methods[name], fn.Name.Name)
			} else if _, declared := index.methods[name]; declared && strings.HasPrefix(name, f.pkg+".") {
				counts[name]++
			}
		}
	}
	for name := range index.methods {
		counts[name] += len(index.collectMethods(name, map[string]bool{}))
	}
	return counts
}

// typeIndex describes declared types by their qualified names.
type typeIndex struct {
	methods map[string][]string // has a key for every type
	embeds  map[string][]string
	aliases map[string]string
}

// addTypes adds the types that f declares at its top level.
func (x typeIndex) addTypes(f *file) {
	ast.Inspect(f.ast, func(n ast.Node) bool {
		if spec, ok := n.(*ast.TypeSpec); ok {
			x.addType(f, spec)
		}
		_, isBody := n.(*ast.BlockStmt)
		return !isBody
	})
}

func (x typeIndex) addType(f *file, spec *ast.TypeSpec) {
	name := f.pkg + "." + spec.Name.Name
	if spec.Assign.IsValid() {
		x.aliases[name] = f.qualifyType(spec.Type)
		return
	}
	x.methods[name] = nil
	var members []*ast.Field
	isInterface := false
	switch t := spec.Type.(type) {
	case *ast.StructType:
		members = t.Fields.List
	case *ast.InterfaceType:
		members, isInterface = t.Methods.List, true
	}
	for _, m := range members {
		if len(m.Names) == 0 {
			x.embeds[name] = append(x.embeds[name], f.qualifyType(m.Type))
		} else if isInterface {
			x.methods[name] = append(x.methods[name], m.Names[0].Name)
		}
	}
}

func (x typeIndex) resolveAlias(name string) string {
	if target, ok := x.aliases[name]; ok {
		return x.resolveAlias(target)
	}
	return name
}

// collectMethods returns the names of a type's own and embedded methods. It skips the types in seen.
func (x typeIndex) collectMethods(name string, seen map[string]bool) map[string]bool {
	if seen[name] {
		return nil
	}
	seen[name] = true
	all := map[string]bool{}
	for _, method := range x.methods[name] {
		all[method] = true
	}
	for _, inner := range x.embeds[name] {
		maps.Copy(all, x.collectMethods(x.resolveAlias(inner), seen))
	}
	return all
}

// subjectOf returns the type of the receiver, or else of the first parameter that is no context.
func (f *file) subjectOf(fn *ast.FuncDecl) string {
	for _, p := range cmp.Or(fn.Recv, fn.Type.Params).List {
		if name := f.qualifyType(p.Type); name != "context.Context" {
			return name
		}
	}
	return ""
}

// qualifyType returns the name of a type with the directory of its package.
func (f *file) qualifyType(e ast.Expr) string {
	qualifier, name := splitTypeName(e)
	if qualifier == "" {
		return f.pkg + "." + name
	}
	for _, s := range f.ast.Imports {
		dir := strings.TrimPrefix(strings.Trim(s.Path.Value, `"`), module)
		if s.Name == nil && path.Base(dir) == qualifier || s.Name != nil && s.Name.Name == qualifier {
			return dir + "." + name
		}
	}
	return ""
}

// splitTypeName returns p and T of *p.T[A]. The name is empty for a slice, a map and other unnamed types.
func splitTypeName(e ast.Expr) (qualifier, name string) {
	switch e := e.(type) {
	case *ast.StarExpr:
		return splitTypeName(e.X)
	case *ast.IndexExpr:
		return splitTypeName(e.X)
	case *ast.IndexListExpr:
		return splitTypeName(e.X)
	case *ast.SelectorExpr:
		_, qualifier = splitTypeName(e.X)
		return qualifier, e.Sel.Name
	case *ast.Ident:
		return "", e.Name
	}
	return "", ""
}

func TestCountMethods(t *testing.T) {
	const other = `import "` + module + `a"; type U struct{}; func (U) M(); func (*U) N(); func Use(*a.T)`
	for name, c := range map[string]struct {
		source string // of package a
		want   int    // for its type T
	}{
		"methods":                 {`type T int; func (T) a(); func (*T) b()`, 2},
		"first parameter":         {`type T int; func a(T); func b(x, y *T, n int)`, 2},
		"after a context":         {`import "context"; type T int; func a(context.Context, *T); func b(context.Context)`, 1},
		"other parameters":        {`type T int; func a(int, T); func b([]T); func c(...T); func d() T`, 0},
		"method of another type":  {`type T int; type U int; func (U) a(T)`, 0},
		"generic":                 {`type T[K, V any] int; func (*T[K, V]) a(); func b(T[int, int])`, 2},
		"alias":                   {`type T int; type A = T; func (A) a(); func b(*A)`, 2},
		"embedded twice over":     {`type T struct{ *U }; type U struct{ V }; type V int; func (U) a(); func (V) b()`, 2},
		"embedded and replaced":   {`type T struct{ U }; type U int; func (T) a(); func (U) a()`, 1},
		"embedded in a circle":    {`type T struct{ *U }; type U struct{ *T }; func (T) a(); func (U) b()`, 2},
		"embedded interface":      {`type T struct{ I }; type I interface{ J; a() }; type J interface{ b() }`, 2},
		"embedded import":         {`import "` + module + `x/b"; type T struct{ b.U }`, 2},
		"embedded renamed import": {`import c "` + module + `x/b"; type A = c.U; type T struct{ A }`, 2},
		"named fields":            {`type T struct{ u U; f func() }; type U int; func (U) a()`, 0},
		"local type":              {`type T int; type U int; func (U) a(); func b() { type T struct{ U } }`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var files []*file
			for p, text := range map[string]string{"a/a.go": c.source, "a/a_test.go": `func (T) z(); func y(T)`, "x/b/b.go": other} {
				tree, err := parser.ParseFile(token.NewFileSet(), p, "package p; "+text, 0)
				if err != nil {
					t.Fatal(err)
				}
				files = append(files, &file{pkg: path.Dir(p), test: strings.HasSuffix(p, "_test.go"), ast: tree})
			}
			if got, found := countMethods(files)["a.T"]; !found || got != c.want {
				t.Errorf("%s: counted %d (found: %v), want %d", c.source, got, found, c.want)
			}
		})
	}
}
