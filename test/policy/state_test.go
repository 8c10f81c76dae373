package policy

import (
	"go/ast"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// oneWayBack are the system calls that put state of a process back: each kind of
// state comes back one way, whether the process lives or is made anew.
func oneWayBack() []string {
	return []string{
		"SYS_CHDIR", "SYS_FCNTL", "SYS_MLOCK", "SYS_MMAP", "SYS_MPROTECT", "SYS_PERSONALITY", "SYS_PRLIMIT64", "SYS_RSEQ",
		"SYS_RT_SIGQUEUEINFO", "SYS_RT_TGSIGQUEUEINFO", "SYS_SCHED_SETAFFINITY", "SYS_SCHED_SETATTR", "SYS_SETITIMER",
		"SYS_SET_MEMPOLICY", "SYS_SET_ROBUST_LIST", "SYS_SET_TID_ADDRESS", "SYS_SHMAT", "SYS_TIMER_CREATE", "SYS_TIMER_SETTIME",
		"SYS_UMASK", "SYS_BRK", "SYS_FLOCK", "SYS_IOPRIO_SET", "SYS_MEMBARRIER", "SYS_MLOCK2", "SYS_MLOCKALL", "SYS_RT_SIGACTION",
		"SYS_SIGALTSTACK", "SYS_TIMER_DELETE",
	}
}

// TestOneWayBack: such a call stands in one file of package process, and neither in pause
// nor in migrate.
func TestOneWayBack(t *testing.T) {
	ex := except(map[string]string{
		"process/table.go SYS_FCNTL":                           "another kind of state by the same call: close-on-exec",
		"process/owners.go SYS_FCNTL":                          "another kind of state by the same call: who gets a file's signals",
		"process/leases.go SYS_FCNTL":                          "another kind of state by the same call: leases",
		"process/aioring.go SYS_SCHED_SETAFFINITY":             "visits a processor for a moment, and is undone; puts nothing back",
		"process/terminals.go SYS_FCNTL":                       "only reads close-on-exec",
		"pause/internal/rollback/children.go SYS_RT_SIGACTION": "keeps ended children for a moment, and is undone; puts nothing back",
	})
	defer ex.check(t)
	tools := []string{"process/ptrace", "process/socket"} // make such calls for their own work
	found := map[string]string{}                          // by call, its file
	for _, f := range source(t) {
		if f.test || f.path == "process/look.go" || !underAny(f.pkg, []string{"process", "pause", "migrate"}) || underAny(f.pkg, tools) {
			continue // a look reads by the calls that also set
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok || !strings.HasPrefix(sel.Sel.Name, "SYS_") || !slices.Contains(oneWayBack(), sel.Sel.Name) {
				return true
			}
			switch call := sel.Sel.Name; {
			case ex.has(f.path + " " + call):
			case f.pkg != "process":
				t.Errorf("%s: %s: state of a process is put back by package process", f.at(sel.Pos()), call)
			case found[call] != "" && found[call] != f.path:
				t.Errorf("%s: %s is made in %s, too", f.at(sel.Pos()), call, found[call])
			default:
				found[call] = f.path
			}
			return true
		})
	}
	for _, name := range oneWayBack() {
		if found[name] == "" {
			t.Errorf("%s is nowhere: is it still the call?", name)
		}
	}
}

// TestNoDefaultDropsAnError: on the way back, a switch that tells errors apart does not take
// those that it does not know for harmless: its default branch makes or passes on an error.
func TestNoDefaultDropsAnError(t *testing.T) {
	for _, f := range source(t) {
		if f.test || !underAny(f.pkg, []string{"process", "pause", "migrate"}) {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			s, ok := n.(*ast.SwitchStmt)
			if !ok {
				return true
			}
			var rest *ast.CaseClause
			some, all := false, false // errors that the cases take
			for _, stmt := range s.Body.List {
				c := stmt.(*ast.CaseClause) //nolint:forcetypeassert // by the grammar
				if c.List == nil {
					rest = c
				}
				for _, e := range c.List {
					some = some || names(e, `^(Is|As|E[A-Z]{3,})$`)
					all = all || types.ExprString(e) == "err != nil"
				}
			}
			if some && !all && rest != nil && !names(rest, `^err|Err`) {
				t.Errorf("%s: errors that are not understood are dropped", f.at(rest.Pos()))
			}
			return true
		})
	}
}

// names reports whether a name in n matches a pattern.
func names(n ast.Node, pattern string) (found bool) {
	word := regexp.MustCompile(pattern)
	ast.Inspect(n, func(n ast.Node) bool {
		id, ok := n.(*ast.Ident)
		found = found || ok && word.MatchString(id.Name)
		return !found
	})
	return found
}
