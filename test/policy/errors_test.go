package policy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestTextsDecideNothing: programs go by the code of an error and the kind of a note. Texts are
// for people, and may change at any time.
func TestTextsDecideNothing(t *testing.T) {
	const once = "compares with the text before, so that it is not told twice"
	ex := except(map[string]string{
		"batch/internal/carry/saver.go recordFailure":      once,
		"lamd/anew.go comeAnew":                            once,
		"lamd/node/metrics/serve.go Serve":                 once,
		"scheduler/departures.go stay":                     once,
		"scheduler/step_jobs.go silence":                   once,
		"batch/internal/system/slurm/query.go slurmStates": "scontrol has one exit status for all its errors",
		"batch/internal/system/pbs/pbs.go isForgotten":     "the exit status of qstat is not documented",
		"batch/internal/system/lsf/lsf.go isForgotten":     "bjobs has one exit status for all its errors",
		"cli/cmdline/errors.go FlagError":                  "rewords what the parser of flags says",
		"lamd/boot/hosts/examine.go finding":               "prints the cure on a line of its own",
	})
	defer ex.check(t)
	for _, f := range source(t) {
		if f.test || strings.HasSuffix(f.pkg, "test") {
			continue
		}
		for _, d := range f.ast.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			for _, pos := range textsRead(fn) {
				if !ex.has(f.path + " " + fn.Name.Name) {
					t.Errorf("%s: %s goes by a text for people; use errors.Is, an apierror.Code or a job.NoteKind", f.at(pos), fn.Name.Name)
				}
			}
		}
	}
}

// textsRead lists where fn compares or searches a text for people: that of an error, a
// note or a reason. To ask whether there is one is allowed.
func textsRead(fn *ast.FuncDecl) (at []token.Pos) {
	forPeople := regexp.MustCompile(`\.Error\(\)|(\.(Error|Text|Reason|Unprotected)|^(note|reason))$`)
	searches := regexp.MustCompile(`^strings\.(Contains|HasPrefix|HasSuffix|Cut|Index|LastIndex|EqualFold)|\.(MatchString|FindString)`)
	var copies []string // variables that hold such a text
	text := func(e ast.Expr) bool {
		s := types.ExprString(e)
		return forPeople.MatchString(s) || slices.Contains(copies, s)
	}
	empty := func(e ast.Expr) bool { return slices.Contains([]string{`""`, "nil", "0"}, types.ExprString(e)) }
	ast.Inspect(fn, func(n ast.Node) bool {
		read := false
		switch n := n.(type) {
		case *ast.AssignStmt:
			if id, ok := n.Lhs[0].(*ast.Ident); ok && id.Name != "err" && len(n.Lhs) == 1 && text(n.Rhs[0]) {
				copies = append(copies, id.Name)
			}
		case *ast.RangeStmt:
			if over := strings.ToLower(types.ExprString(n.X)); n.Value != nil && strings.HasSuffix(over, "notes") {
				copies = append(copies, types.ExprString(n.Value))
			}
		case *ast.BinaryExpr:
			read = (n.Op == token.EQL || n.Op == token.NEQ) && (text(n.X) || text(n.Y)) && !empty(n.Y)
		case *ast.SwitchStmt:
			read = n.Tag != nil && text(n.Tag)
		case *ast.CallExpr:
			read = searches.MatchString(types.ExprString(n.Fun)) && slices.ContainsFunc(n.Args, text)
		}
		if read {
			at = append(at, n.Pos())
		}
		return true
	})
	return at
}

// TestTextsRead shows that the rule above catches what it should.
func TestTextsRead(t *testing.T) {
	for body, bad := range map[string]bool{
		`_ = e.Error() == s.Is`:                                        true,
		`_ = strings.Contains(err.Error(), "full")`:                    true,
		`s := err.Error(); _ = strings.HasPrefix(s, "x")`:              true,
		`switch d.Failure.Text { case "stale": }`:                      true,
		`for _, n := range j.Notes { _ = strings.Contains(n, "was") }`: true,
		`_ = pattern.MatchString(j.Reason)`:                            true,
		`_ = a.Error != ""`:                                            false,
		`_ = d.Failure.Code == apierror.Stale`:                         false,
		`_ = strings.HasPrefix(lines.Text(), "#")`:                     false,
	} {
		tree, err := parser.ParseFile(token.NewFileSet(), "", "package p; func f() { "+body+" }", 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(textsRead(tree.Decls[0].(*ast.FuncDecl))) > 0; got != bad {
			t.Errorf("%s: caught %v, want %v", body, got, bad)
		}
	}
}

// TestErrorsTravelWithCodes: a message carries an error as an apierror.Error, not as a bare text.
func TestErrorsTravelWithCodes(t *testing.T) {
	ex := except(map[string]string{
		"engine/pid1/wire.go":           "errors of the kernel; their code is the errno beside the text",
		"lamd/peer/podconn/wire.go":     "every carrier that is refused is handled alike",
		"lamd/peer/nodeapi/messages.go": "a report of a copy, from whose other fields the leader makes the code",
		"membership/tree/relay.go":      "only logged; the errors of requests are in the payload, with codes",
	})
	defer ex.check(t)
	tag := regexp.MustCompile(`json:"(err|error|failed|failure|refusal|refused)[",]`)
	for _, f := range source(t) {
		if f.test || f.pkg == "internal/api/apierror" {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			field, ok := n.(*ast.Field)
			if ok && field.Tag != nil && tag.MatchString(field.Tag.Value) && types.ExprString(field.Type) == "string" && !ex.has(f.path) {
				t.Errorf("%s: an error travels as a text; make it an *apierror.Error", f.at(field.Pos()))
			}
			return true
		})
	}
}

// TestStatusDecidesNothing: an HTTP status says whether a request succeeded. What kind of failure
// it was is said by the code, of which the status is made in one place.
func TestStatusDecidesNothing(t *testing.T) {
	ex := except(map[string]string{"lamd/node/metrics/metrics.go": "answers a Prometheus server"})
	defer ex.check(t)
	success := []string{"StatusOK", "StatusAccepted", "StatusNoContent", "StatusProcessing"}
	for _, f := range source(t) {
		if f.test || f.pkg == "internal/api/apierror" || strings.HasSuffix(f.pkg, "test") {
			continue
		}
		f.calls(func(c call, pos token.Pos) {
			failure := c.name == "Error" || strings.HasPrefix(c.name, "Status") && !slices.Contains(success, c.name)
			if c.pkg == "http" && failure && !ex.has(f.path) {
				t.Errorf("%s: http.%s: use apierror.Write and apierror.Read", f.at(pos), c.name)
			}
		})
	}
}
