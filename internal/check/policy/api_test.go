package policy

import (
	"flag"
	"fmt"
	"go/ast"
	"go/token"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lampause/lampause/internal/apierror"
)

var update = flag.Bool("update", false, "write the types of docs/api.md anew") //nolint:gochecknoglobals // a test flag

const apiPage = "../../../docs/api.md"

// TestAPIPaths: docs/api.md has every path that a node's control socket answers, with its
// parameters, and no other.
func TestAPIPaths(t *testing.T) {
	page, err := os.ReadFile(apiPage)
	if err != nil {
		t.Fatal(err)
	}
	served := map[string]string{} // where it is
	path := regexp.MustCompile(`^(GET|POST) /v1/\S+$`)
	parameter := regexp.MustCompile(`^(q|r\.URL\.Query\(\))\.(Get|Has)$`)
	for _, f := range source(t) {
		if f.test || f.pkg != "lamd/api" && f.path != "lamd/daemon.go" {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if fn, ok := n.(*ast.FuncDecl); ok && f.path == "lamd/daemon.go" && fn.Name.Name != "control" {
				return false // what nodes say to each other
			}
			call, ok := n.(*ast.CallExpr)
			if !ok {
				return true
			}
			for i, arg := range call.Args {
				text, err := strconv.Unquote(literal(arg))
				switch {
				case err != nil:
				case path.MatchString(text):
					served[text] = f.at(arg.Pos())
				case i == 0 && parameter.MatchString(expression(call.Fun)) || expression(call.Fun) == "intQuery":
					if !strings.Contains(string(page), "`"+text+"`") && !strings.Contains(string(page), "`"+text+"=") {
						t.Errorf("%s: docs/api.md does not mention the parameter %s", f.at(arg.Pos()), text)
					}
				}
			}
			return true
		})
	}
	if len(served) < 20 {
		t.Fatalf("only %d paths found: are they registered elsewhere now?", len(served))
	}
	for _, row := range regexp.MustCompile("(?m)^\\| `((?:GET|POST) /v1/[^ `]+)`").FindAllStringSubmatch(string(page), -1) {
		if served[row[1]] == "" {
			t.Errorf("docs/api.md: no node answers %s", row[1])
		}
		delete(served, row[1])
	}
	for p, at := range served {
		t.Errorf("%s: docs/api.md does not have %s", at, p)
	}
}

// literal returns the source of a string, "" of anything else.
func literal(e ast.Expr) string {
	if l, ok := e.(*ast.BasicLit); ok && l.Kind == token.STRING {
		return l.Value
	}
	return ""
}

// expression writes the selectors and calls of an expression, as r.URL.Query().Get.
func expression(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return expression(e.X) + "." + e.Sel.Name
	case *ast.CallExpr:
		return expression(e.Fun) + "()"
	}
	return ""
}

// TestAPITypes: docs/api.md describes every type that its paths name, and those in these, as
// the sources do.
func TestAPITypes(t *testing.T) {
	const begin, end = "-update -->\n", "<!-- end -->"
	old, err := os.ReadFile(apiPage)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, ok := strings.Cut(string(old), begin)
	_, tail, ended := strings.Cut(rest, end)
	if !ok || !ended {
		t.Fatal("docs/api.md has no place for the types")
	}
	v := vocabularyOf(t)
	for _, link := range regexp.MustCompile(`\[(\w+)\]\(#\w+\)`).FindAllStringSubmatch(head, -1) {
		if v.types[link[1]] != nil {
			v.want(link[1])
		}
	}
	var out strings.Builder
	for i := 0; i < len(v.wanted); i++ { // describing one may ask for more
		out.WriteString(v.describe(v.wanted[i]))
	}
	if len(v.wanted) < 20 {
		t.Errorf("only %d types", len(v.wanted))
	}
	want := head + begin + out.String() + end + tail
	if *update {
		if err := os.WriteFile(apiPage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if want != string(old) {
		t.Error("docs/api.md is out of date: go test ./internal/check/policy -run API -update")
	}
}

// vocabulary is what the API speaks: the types of internal/control, of job, and of errors.
type vocabulary struct {
	types  map[string]*ast.TypeSpec
	words  []word
	wanted []string
}

// word is a constant that is a string.
type word struct{ name, is, value, comment string }

func vocabularyOf(t *testing.T) *vocabulary {
	t.Helper()
	v := &vocabulary{types: map[string]*ast.TypeSpec{}}
	for _, f := range source(t) {
		if f.test || !slices.Contains([]string{"job", "internal/control", "internal/apierror"}, f.pkg) {
			continue
		}
		for _, d := range f.ast.Decls {
			g, ok := d.(*ast.GenDecl)
			if !ok {
				continue
			}
			for _, s := range g.Specs {
				switch s := s.(type) {
				case *ast.TypeSpec:
					if s.Doc == nil {
						s.Doc = g.Doc
					}
					v.types[s.Name.Name] = s
				case *ast.ValueSpec:
					if text, err := strconv.Unquote(literal(append(s.Values, nil)[0])); err == nil && g.Tok == token.CONST {
						v.words = append(v.words, word{s.Names[0].Name, expression(s.Type), text, strings.TrimSpace(s.Comment.Text())})
					}
				}
			}
		}
	}
	return v
}

// want has a type described, and returns a link to that.
func (v *vocabulary) want(name string) string {
	if !slices.Contains(v.wanted, name) {
		v.wanted = append(v.wanted, name)
	}
	return fmt.Sprintf("[%s](#%s)", name, strings.ToLower(name))
}

// describe writes the section of a type.
func (v *vocabulary) describe(name string) string {
	spec := v.types[name]
	fields, ok := spec.Type.(*ast.StructType)
	if !ok {
		return v.describeWords(name)
	}
	names := map[string]string{} // in JSON
	for _, f := range fields.Fields.List {
		for _, n := range f.Names {
			if tag, _ := tagOf(f); tag != "" {
				names[n.Name] = tag
			}
		}
	}
	var out strings.Builder
	fmt.Fprintf(&out, "### %s\n\n%s\n\n| field | type | |\n|---|---|---|\n", name, v.plain(spec.Doc, names, name))
	for _, f := range fields.Fields.List {
		tag, optional := tagOf(f)
		switch {
		case tag == "" && len(f.Names) == 0:
			fmt.Fprintf(&out, "| | | all of %s |\n", v.kind(f.Type))
		case tag == "":
		default:
			kind := v.kind(f.Type)
			if optional {
				kind += "?"
			}
			fmt.Fprintf(&out, "| `%s` | %s | %s |\n", tag, kind, strings.TrimSpace(v.plain(f.Doc, names, "")+" "+v.plain(f.Comment, names, "")))
		}
	}
	return out.String() + "\n"
}

// describeWords writes the section of a type that has some values only.
func (v *vocabulary) describeWords(name string) string {
	var out strings.Builder
	columns := "| value | |\n|---|---|\n"
	if name == "Code" {
		columns = "| value | | HTTP status | may be sent again |\n|---|---|---|---|\n"
	}
	fmt.Fprintf(&out, "### %s\n\n%s\n\n%s", name, v.plain(v.types[name].Doc, nil, name), columns)
	for _, w := range v.words {
		if w.is == name {
			fmt.Fprintf(&out, "| `%s` | %s", w.value, w.comment)
			if c := apierror.Code(w.value); name == "Code" {
				fmt.Fprintf(&out, " | %d | %s", c.Status(), map[bool]string{true: "yes", false: "no"}[c.Repeatable()])
			}
			out.WriteString(" |\n")
		}
	}
	return out.String() + "\n"
}

// tagOf returns what a field is called in JSON, "" if it is not there, and whether it may be
// left out.
func tagOf(f *ast.Field) (name string, optional bool) {
	if f.Tag == nil {
		return "", false
	}
	raw, _ := strconv.Unquote(f.Tag.Value)
	name, options, _ := strings.Cut(reflect.StructTag(raw).Get("json"), ",")
	return strings.TrimPrefix(name, "-"), options != ""
}

// plain makes a comment of the source one for people who do not read that: fields have their
// names in JSON, and "Class*" stands for the values of the constants that begin so.
func (v *vocabulary) plain(c *ast.CommentGroup, names map[string]string, self string) string {
	text := strings.Join(strings.Fields(c.Text()), " ")
	text = strings.NewReplacer("|", "\\|", " nil", " null").Replace(" " + text)[1:]
	text, own := strings.CutPrefix(text, self+" ")
	if own && self != "" {
		self += " "
	} else {
		self = ""
	}
	return self + regexp.MustCompile(`\b[A-Z]\w*\b\*?`).ReplaceAllStringFunc(text, func(said string) string {
		prefix, group := strings.CutSuffix(said, "*")
		var all []string
		for _, w := range v.words {
			if group && strings.HasPrefix(w.name, prefix) || w.name == said {
				all = append(all, "`"+w.value+"`")
			}
		}
		switch {
		case names[said] != "" && said != strings.ToUpper(said): // TCP is more than a field
			return "`" + names[said] + "`"
		case len(all) > 0:
			return strings.Join(all, ", ")
		case v.hasWords(said):
			return v.want(said)
		}
		return said
	})
}

// kind writes a type as JSON has it.
func (v *vocabulary) kind(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.StarExpr:
		return v.kind(e.X)
	case *ast.ArrayType:
		if expression(e.Elt) == "byte" {
			return "bytes in base64"
		}
		return "list of " + v.kind(e.Elt)
	case *ast.MapType:
		return "object of " + v.kind(e.Value)
	case *ast.SelectorExpr:
		switch expression(e) {
		case "time.Time":
			return "time"
		case "time.Duration":
			return "number"
		case "netip.Addr", "netip.AddrPort":
			return "string"
		}
		return v.named(e.Sel.Name)
	case *ast.Ident:
		return v.named(e.Name)
	}
	return "any"
}

// hasWords reports whether a type has some values only.
func (v *vocabulary) hasWords(name string) bool {
	return slices.ContainsFunc(v.words, func(w word) bool { return w.is == name && name != "" })
}

func (v *vocabulary) named(name string) string {
	var values []string
	told := false // what each of them means
	for _, w := range v.words {
		if w.is == name {
			values, told = append(values, "`"+w.value+"`"), told || w.comment != ""
		}
	}
	switch spec := v.types[name]; {
	case name == "string":
		return "string"
	case name == "bool":
		return "boolean"
	case name == "any":
		return "any"
	case spec == nil:
		return "number"
	case told:
		return v.want(name)
	case len(values) > 0:
		return strings.Join(values, ", ")
	default:
		if _, ok := spec.Type.(*ast.StructType); ok {
			return v.want(name)
		}
		return v.kind(spec.Type)
	}
}
