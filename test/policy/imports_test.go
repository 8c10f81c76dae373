package policy

import (
	"go/ast"
	"path"
	"slices"
	"strings"
	"testing"
)

// TestPartsAreTestedAlone: every package below lamd has tests of its own. They build it alone,
// as they may import neither its owner nor another part.
func TestPartsAreTestedAlone(t *testing.T) {
	tested := map[string]bool{}
	for _, f := range source(t) {
		if under(f.pkg, "lamd") && !strings.HasSuffix(f.pkg, "test") {
			tested[f.pkg] = tested[f.pkg] || f.test && slices.ContainsFunc(f.ast.Decls, isTest)
		}
	}
	ex := except(map[string]string{"lamd/lamdmain": "only dispatches", "lamd/peer/treeload": "the tests of relay send it"})
	defer ex.check(t)
	for part, has := range tested {
		if !has && !ex.has(part) {
			t.Errorf("%s has no test", part)
		}
	}
}

// isTest reports whether d declares a test, as opposed to a helper or TestMain.
func isTest(d ast.Decl) bool {
	fn, ok := d.(*ast.FuncDecl)
	return ok && strings.HasPrefix(fn.Name.Name, "Test") && fn.Name.Name != "TestMain"
}

// TestDependenciesStayInTheirPackage keeps the large dependencies replaceable.
func TestDependenciesStayInTheirPackage(t *testing.T) {
	homes := []struct {
		dep string
		in  []string
	}{
		{"github.com/hashicorp/memberlist", []string{"membership"}},
		{"github.com/hashicorp/raft", []string{"scheduler"}},
		{"go.etcd.io/bbolt", []string{"scheduler"}},
		{"lukechampine.com/blake3", []string{"image"}},
		{"github.com/zeebo/xxh3", []string{"image", "process/anonmem", "process/socket", "mpirun"}},
		{"github.com/klauspost/compress", []string{"image", "mpirun"}},
		{"github.com/spf13/cobra", []string{"batch/internal/commands", "batch/internal/proctool", "cli/cmdline", "cmd/lam/internal/cli", "cmd/lam-bench/internal/cli", "lamd", "mpirun"}},
		{"github.com/pelletier/go-toml", []string{"internal/api/config", "cmd/lam/internal/cli", "lamd"}},
		{"gonum.org/v1/gonum", []string{"bench"}},
		{"gonum.org/v1/plot", []string{"bench/report"}},
		{"github.com/prometheus", []string{"lamd/node/metrics"}},
	}
	ex := except(map[string]string{})
	defer ex.check(t)
	for _, f := range source(t) {
		for imp, pos := range f.imports() {
			for _, h := range homes {
				if (imp == h.dep || strings.HasPrefix(imp, h.dep+"/")) && !underAny(f.pkg, h.in) && !ex.has(f.pkg+" -> "+imp) {
					t.Errorf("%s: %s belongs in %s only", f.at(pos), imp, strings.Join(h.in, ", "))
				}
			}
			if imp == "C" {
				t.Errorf("%s: cgo: the binaries are built without", f.at(pos))
			}
		}
	}
}

// TestUnsafeStaysInKernel: unsafe only in internal/kernel/*_unsafe.go, and there
// only in files of that name.
func TestUnsafeStaysInKernel(t *testing.T) {
	ex := except(map[string]string{})
	defer ex.check(t)
	for _, f := range source(t) {
		pos, uses := f.imports()["unsafe"]
		base := path.Base(f.path)
		named := strings.Contains(base, "_unsafe")
		switch {
		case uses && (f.pkg != "internal/kernel" || !named) && !ex.has(f.path):
			t.Errorf("%s: unsafe outside of internal/kernel/*_unsafe.go", f.at(pos))
		case named && !uses && !f.test:
			t.Errorf("%s: named _unsafe without need", f.path)
		}
	}
}
