package compat

import (
	"cmp"
	"go/ast"
	"go/types"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

// document is a Go type that is written or read as JSON.
type document struct {
	user   string // "lam" for the output of a command, else "api"
	name   string // of the type, without its package
	public bool   // by the layout of the releases; otherwise it may be a public one that has moved
	fields set    // such as ".pods[].node string"
}

// jsonChanges returns the fields that public documents have lost. Each is compared with the closest
// document of its name or, if it was renamed, with the closest that has a new name.
func jsonChanges(old, now []document) []string {
	lost, before, after := set{}, set{}, set{}
	for _, d := range old {
		before[d.user+d.name] = true
	}
	for _, d := range now {
		after[d.user+d.name] = true
	}
	for _, d := range old {
		if !d.public {
			continue
		}
		fewest := d.fields.missingIn(nil)
		for _, c := range now {
			if c.user == d.user && (c.name == d.name || !after[d.user+d.name] && !before[c.user+c.name]) {
				if missing := d.fields.missingIn(c.fields); len(missing) < len(fewest) {
					fewest = missing
				}
			}
		}
		for _, field := range fewest {
			lost[d.user+" "+d.name+field] = true
		}
	}
	return lost.missingIn(nil)
}

// addDocuments adds the types of the protocol, and those that are passed or returned as any, which
// is how a value gets to an encoder.
func (s *surface) addDocuments(p *packages.Package, n ast.Node, stack []ast.Node) {
	convert := func(values []ast.Expr, to *types.Tuple) {
		for i := range min(len(values), to.Len()) {
			if isAny(to.At(i).Type()) {
				s.addDocument(p, p.TypesInfo.TypeOf(values[i]))
			}
		}
	}
	switch n := n.(type) {
	case *ast.TypeSpec:
		if p.Name == "control" {
			s.addDocument(p, p.TypesInfo.TypeOf(n.Name))
		}
	case *ast.CallExpr:
		if f, ok := p.TypesInfo.TypeOf(n.Fun).(*types.Signature); ok {
			convert(n.Args, f.Params())
		}
	case *ast.ReturnStmt:
		if lit := enclosing[*ast.FuncLit](stack); lit != nil {
			convert(n.Results, p.TypesInfo.TypeOf(lit).(*types.Signature).Results())
		} else {
			convert(n.Results, p.TypesInfo.TypeOf(enclosing[*ast.FuncDecl](stack).Name).(*types.Signature).Results())
		}
	}
}

func isAny(t types.Type) bool {
	i, ok := types.Unalias(t).(*types.Interface)
	return ok && i.Empty()
}

func (s *surface) addDocument(p *packages.Package, t types.Type) {
	if results, ok := t.(*types.Tuple); ok {
		t = results.At(0).Type()
	}
	if t = indirect(t); !tagged(t) {
		return
	}
	d := document{user: "api", name: types.TypeString(t, func(*types.Package) string { return "" }), fields: set{}}
	if commandLine(p) {
		d.user = "lam"
	}
	d.public = commandLine(p) || under(p, "internal/api/control", "internal/api/apierror", "lamd/api", "cli/web")
	d.fields.addValue("", t, nil)
	s.documents = append(s.documents, d)
}

// commandLine reports whether p holds commands of lam, in this tree or in a release.
func commandLine(p *packages.Package) bool {
	return under(p, "cmd/lam/internal/cli", "cmd/lam-bench", "batch/internal/commands", "batch/internal/proctool", "cli/cmdline", "internal/cli")
}

func indirect(t types.Type) types.Type {
	if p, ok := t.Underlying().(*types.Pointer); ok {
		return p.Elem()
	}
	return t
}

// tagged reports whether t is a struct with JSON tags, or a slice or map of such.
func tagged(t types.Type) bool {
	switch u := t.Underlying().(type) {
	case *types.Slice:
		return tagged(indirect(u.Elem()))
	case *types.Map:
		return tagged(indirect(u.Elem()))
	case *types.Struct:
		for i := range u.NumFields() {
			if strings.Contains(u.Tag(i), `json:"`) || u.Field(i).Embedded() && tagged(indirect(u.Field(i).Type())) {
				return true
			}
		}
	}
	return false
}

// addValue adds the JSON type at path, and all below it. outer are the types that contain t.
func (s set) addValue(path string, t types.Type, outer []types.Type) {
	t = indirect(t)
	kind := jsonType(t)
	s[path+" "+kind] = true
	if kind != "object" && kind != "array" || slices.Contains(outer, t) {
		return
	}
	outer = append(outer, t)
	switch u := t.Underlying().(type) {
	case interface{ Elem() types.Type }:
		s.addValue(path+"[]", u.Elem(), outer)
	case *types.Struct:
		for i := range u.NumFields() {
			s.addField(path, u.Field(i), reflect.StructTag(u.Tag(i)).Get("json"), outer)
		}
	}
}

func (s set) addField(path string, f *types.Var, tag string, outer []types.Type) {
	name, options, _ := strings.Cut(tag, ",")
	switch {
	case f.Embedded() && name == "":
		s.addValue(path, f.Type(), outer)
	case f.Exported() && tag != "-":
		path += "." + cmp.Or(name, f.Name())
		if !strings.Contains(options, "omit") {
			s[path+" always present"] = true
		}
		if strings.Contains(options, "string") {
			s[path+" string"] = true
		} else {
			s.addValue(path, f.Type(), outer)
		}
	}
}

// jsonType returns what encoding/json makes of t. The MarshalJSON of a struct is taken to keep its fields.
func jsonType(t types.Type) string {
	has := func(method string) bool {
		m, _, _ := types.LookupFieldOrMethod(t, true, nil, method)
		return m != nil
	}
	switch {
	case has("MarshalText"):
		return "string"
	case has("MarshalJSON") && !tagged(t):
		return "any"
	}
	switch u := t.Underlying().(type) {
	case *types.Basic:
		kinds := map[types.BasicInfo]string{types.IsBoolean: "boolean", types.IsInteger: "integer", types.IsFloat: "number", types.IsString: "string"}
		return kinds[u.Info()&^(types.IsUnsigned|types.IsUntyped)]
	case *types.Struct, *types.Map:
		return "object"
	case *types.Slice, *types.Array:
		if types.Identical(u, types.NewSlice(types.Typ[types.Byte])) {
			return "base64"
		}
		return "array"
	}
	return "any"
}

var eventName = regexp.MustCompile(`^[a-z]+\.[a-z_-]+$`)

// addEvents adds the names and fields of events, which are in no struct: the scheduler puts them
// into maps, and lam events writes its own with a function of key and value.
func (s *surface) addEvents(p *packages.Package, n ast.Node) {
	field := func(key, value ast.Expr) {
		if name := stringOf(p, key); name != "" {
			s.events["field "+name+" "+jsonType(indirect(p.TypesInfo.TypeOf(value)))] = true
		}
	}
	isData := func(e ast.Expr) bool { return under(p, "scheduler") && hasType(p, e, "map[string]any") }
	switch n := n.(type) {
	case *ast.BasicLit:
		if name := stringOf(p, n); under(p, "scheduler") && eventName.MatchString(name) {
			s.events["name "+name] = true
		}
	case *ast.CompositeLit:
		for _, e := range n.Elts {
			if pair, ok := e.(*ast.KeyValueExpr); ok && isData(n) {
				field(pair.Key, pair.Value)
			}
		}
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			if at, ok := n.Lhs[i].(*ast.IndexExpr); ok && isData(at.X) {
				field(at.Index, value)
			}
		}
	case *ast.CallExpr:
		if f, ok := p.TypesInfo.TypeOf(n.Fun).(*types.Signature); ok && commandLine(p) &&
			len(n.Args) == 2 && f.Params().Len() == 2 && isAny(f.Params().At(1).Type()) {
			field(n.Args[0], n.Args[1])
		}
	}
}
