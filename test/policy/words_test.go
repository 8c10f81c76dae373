package policy

import (
	"go/ast"
	"regexp"
	"strings"
	"testing"
)

// TestOneWordForOneNotion keeps words that the glossary in job/doc.go has replaced out of
// comments and names. Strings are left alone: what is stored or sent keeps its spelling.
func TestOneWordForOneNotion(t *testing.T) {
	cluster := []string{"lamd", "scheduler", "mpirun", "mpi/pmi", "internal/api/podapi", "internal/api/control"}
	rules := []struct {
		word *regexp.Regexp
		in   []string
		say  string
	}{
		{regexp.MustCompile(`(?i)\b(open|pending) ?(checkpoint|attempt|epoch)|draft|(checkpoint|epoch) ?round`), cluster, "a checkpoint under way, or a tentative epoch"},
		{regexp.MustCompile(`(?i)coordinator`), cluster, "leader"},
		{regexp.MustCompile(`(?i)PMI fence`), cluster, "barrier"},
		{regexp.MustCompile(`(?i)fence`), []string{"mpi/pmi", "lamd/pod/mpi"}, "barrier"},
	}
	for _, f := range source(t) {
		for _, r := range rules {
			if !underAny(f.pkg, r.in) {
				continue
			}
			check := func(n ast.Node, text string) {
				if w := r.word.FindString(text); w != "" {
					t.Errorf("%s: %q: say %s", f.at(n.Pos()), w, r.say)
				}
			}
			for _, c := range f.ast.Comments {
				check(c, strings.ReplaceAll(c.Text(), "\n", " "))
			}
			ast.Inspect(f.ast, func(n ast.Node) bool {
				if id, ok := n.(*ast.Ident); ok {
					check(id, id.Name)
				}
				return true
			})
		}
	}
}
