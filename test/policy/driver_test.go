package policy

import (
	"go/ast"
	"go/types"
	"testing"
)

// TestOneDriver: clusters and single programs reach the engine through the same packages, so they cannot
// come to make different promises.
func TestOneDriver(t *testing.T) {
	homes := map[string]string{}
	for home, names := range map[string][]string{
		"engine":           {"pause.New"},
		"engine/callbacks": {"wishes.Find"},
		"engine/restart":   {"migrate.Restore"},
		"engine/sandbox":   {"pid1.Serve", "pid1.NewClient", "witness.Ask"},
		"engine/undo": {
			"journal.Find", "witness.Open", "witness.Begin", "witness.Flush", "witness.Back", "witness.Refresh", "witness.Drop", "witness.End",
		},
		"process/restore": {"process.RestoreSemUndo"},
	} {
		for _, name := range names {
			homes[name] = home
		}
	}
	used := map[string]bool{}
	for _, f := range source(t) {
		if f.test || underAny(f.pkg, []string{"journal", "test"}) {
			continue
		}
		ast.Inspect(f.ast, func(n ast.Node) bool {
			if sel, ok := n.(*ast.SelectorExpr); ok {
				name := types.ExprString(sel)
				if used[name] = true; homes[name] != "" && homes[name] != f.pkg {
					t.Errorf("%s: %s belongs in %s only", f.at(sel.Pos()), name, homes[name])
				}
			}
			return true
		})
	}
	for name, home := range homes {
		if !used[name] {
			t.Errorf("%s does not use %s: was it renamed?", home, name)
		}
	}
}

// TestHandlersKnowNoBackend covers what the import directions cannot: package kernel has parts of both backends.
func TestHandlersKnowNoBackend(t *testing.T) {
	for _, f := range source(t) {
		if !f.test && underAny(f.pkg, []string{"intercept/view", "journal"}) &&
			names(f.ast, `^(InterceptsByPtrace|CanListen|WaitKillable|Announcer?|Ptrace\w+|SECCOMP_\w+)$`) {
			t.Errorf("%s depends on how calls are intercepted: use intercept.Call", f.path)
		}
	}
}
