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

	"github.com/lampause/lampause/internal/api/apierror"
)

var update = flag.Bool("update", false, "write the types of docs/api.md anew") //nolint:gochecknoglobals // a test flag

const apiPage = "../../docs/api.md"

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
	for _, row := range regexp.MustCompile("(?m)^- `((?:GET|POST) /v1/[^ `]+)`").FindAllStringSubmatch(string(page), -1) {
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

// TestAPITypes: docs/api.md has every field of the types that its paths name, and of those in
// these, as the sources do. It omits the comments of types that only mpirun's paths name.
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
	public, ofMpirun, ok := strings.Cut(head, "\n## Paths of mpirun\n")
	if !ok {
		t.Fatal("docs/api.md has no section for the paths of mpirun")
	}
	explained := v.linked(public)
	v.sections = v.linked(public + ofMpirun)
	var out strings.Builder
	for _, name := range v.sections {
		out.WriteString(v.section(name, slices.Contains(explained, name)))
	}
	if len(v.sections) < 20 {
		t.Errorf("only %d types", len(v.sections))
	}
	want := head + begin + out.String() + end + tail
	if *update {
		if err := os.WriteFile(apiPage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if want != string(old) {
		t.Error("docs/api.md is out of date: go test ./test/policy -run API -update")
	}
}

// vocabulary is what the API speaks: the types of internal/api/control, of job, and of errors.
type vocabulary struct {
	types    map[string]*ast.TypeSpec
	words    []word
	sections []string // the types that have one; others are spelt out where they occur
}

// word is a constant that is a string.
type word struct{ name, is, value, comment string }

func vocabularyOf(t *testing.T) *vocabulary {
	t.Helper()
	v := &vocabulary{types: map[string]*ast.TypeSpec{}}
	for _, f := range source(t) {
		if f.test || !slices.Contains([]string{"job", "internal/api/control", "internal/api/apierror"}, f.pkg) {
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

// linked returns the types to which a text links, in its order.
func (v *vocabulary) linked(text string) (names []string) {
	for _, link := range regexp.MustCompile(`\[(\w+)\]\(#\w+\)`).FindAllStringSubmatch(text, -1) {
		if v.types[link[1]] != nil && !slices.Contains(names, link[1]) {
			names = append(names, link[1])
		}
	}
	return names
}

// entry is a line of a section: a field, or a code of errors.
type entry struct{ name, kind, comment string }

// section writes the section of a type, with the comments of the source if it is explained.
func (v *vocabulary) section(name string, explained bool) string {
	doc, entries := v.plain(v.types[name].Doc, v.tags(name), name), v.fields(name, "")
	if name == "Code" {
		var repeatable []string
		for _, w := range v.valuesOf(name) {
			code := apierror.Code(w.value)
			entries = append(entries, entry{w.value, strconv.Itoa(code.Status()), w.comment})
			if code.Repeatable() {
				repeatable = append(repeatable, "`"+w.value+"`")
			}
		}
		doc += " The number is the HTTP status. A request may be sent again after " + strings.Join(repeatable, " or ") + "."
	}
	var out strings.Builder
	fmt.Fprintf(&out, "### %s\n\n", name)
	if explained {
		fmt.Fprintf(&out, "%s\n\n", doc)
	}
	var names, kinds int // widths
	for _, e := range entries {
		names = max(names, len(e.name))
		if e.comment != "" {
			kinds = max(kinds, len(e.kind))
		}
	}
	for _, e := range entries {
		if !explained {
			e.comment = ""
		}
		out.WriteString(wrapped(fmt.Sprintf("    %-*s  %-*s ", names, e.name, kinds, e.kind), e.comment))
	}
	return out.String() + "\n"
}

// wrapped writes a text in a column to the right of a lead.
func wrapped(lead, text string) string {
	const width = 104
	out, line := "", lead
	for word := range strings.FieldsSeq(text) {
		if len(line)+len(word) >= width && len(line) > len(lead) {
			out, line = out+line+"\n", strings.Repeat(" ", len(lead))
		}
		line += " " + word
	}
	return out + strings.TrimRight(line, " ") + "\n"
}

// members returns the fields of a type, none if it is no struct.
func (v *vocabulary) members(name string) []*ast.Field {
	if spec := v.types[name]; spec != nil {
		if s, ok := spec.Type.(*ast.StructType); ok {
			return s.Fields.List
		}
	}
	return nil
}

// tags returns what the fields of a type are called in JSON.
func (v *vocabulary) tags(name string) map[string]string {
	tags := map[string]string{}
	for _, f := range v.members(name) {
		for _, n := range f.Names {
			tags[n.Name], _ = tagOf(f)
		}
	}
	return tags
}

// fields lists the fields of a type, and below each those of the object in it.
func (v *vocabulary) fields(name, indent string) (entries []entry) {
	tags := v.tags(name)
	for _, f := range v.members(name) {
		tag, optional := tagOf(f)
		switch {
		case tag == "" && len(f.Names) == 0:
			tag = "..."
		case tag == "":
			continue
		case optional:
			tag += "?"
		}
		kind, inner := v.kind(f.Type)
		comment := strings.TrimSpace(v.plain(f.Doc, tags, "") + " " + v.plain(f.Comment, tags, ""))
		if comment == "" && inner != "" {
			comment = strings.TrimPrefix(v.plain(v.types[inner].Doc, v.tags(inner), inner), inner+" ")
			comment = strings.TrimPrefix(comment, "is ")
		}
		entries = append(entries, entry{indent + tag, kind, comment})
		entries = append(entries, v.fields(inner, indent+"  ")...)
	}
	return entries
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
	text = strings.ReplaceAll(" "+text, " nil", " null")[1:]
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
		}
		return said
	})
}

// kind writes a type as JSON has it. inner names the struct in it whose fields have to follow.
func (v *vocabulary) kind(e ast.Expr) (kind, inner string) {
	switch e := e.(type) {
	case *ast.StarExpr:
		return v.kind(e.X)
	case *ast.ArrayType:
		if expression(e.Elt) == "byte" {
			return "base64", ""
		}
		kind, inner = v.kind(e.Elt)
		return "[" + kind + "]", inner
	case *ast.MapType:
		kind, inner = v.kind(e.Value)
		return "{" + kind + "}", inner
	case *ast.SelectorExpr:
		switch expression(e) {
		case "time.Time":
			return "time", ""
		case "time.Duration":
			return "number", ""
		case "netip.Addr", "netip.AddrPort", "netip.Prefix":
			return "string", ""
		}
		return v.named(e.Sel.Name)
	case *ast.Ident:
		return v.named(e.Name)
	}
	return "any", ""
}

// valuesOf returns the constants of a type that has some values only.
func (v *vocabulary) valuesOf(name string) []word {
	return slices.DeleteFunc(slices.Clone(v.words), func(w word) bool { return w.is != name })
}

func (v *vocabulary) named(name string) (kind, inner string) {
	var values []string
	for _, w := range v.valuesOf(name) {
		values = append(values, strconv.Quote(w.value))
	}
	switch spec := v.types[name]; {
	case name == "string" || name == "any" || slices.Contains(v.sections, name):
		return name, ""
	case name == "bool":
		return "boolean", ""
	case spec == nil:
		return "number", ""
	case len(values) > 0:
		return strings.Join(values, " "), ""
	case v.members(name) != nil:
		return "object", name
	default:
		return v.kind(spec.Type)
	}
}
