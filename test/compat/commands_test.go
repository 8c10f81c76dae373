package compat

import (
	"encoding/json"
	"go/ast"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// probeCommands returns the commands and flags of lam and mpirun. Since --help hides some, it runs
// lam with two added files that print the tables of the parsers. The source stays unchanged.
func probeCommands(t *testing.T, dir string, pkgs []*packages.Package) set {
	t.Helper()
	tmp := t.TempDir()
	added := map[string]string{}
	for probe, function := range map[string]string{"lam": "newRoot", "mpirun": "lamOptions"} {
		i := slices.IndexFunc(pkgs, func(p *packages.Package) bool {
			return p.Types.Scope().Lookup(function) != nil && !under(p, "cmd/lam-bench")
		})
		if i < 0 {
			t.Fatalf("no package in %s has %s, by which the parser of %s is found", dir, function, probe)
		}
		source := "package " + pkgs[i].Name + "\n" + read(t, "testdata/"+probe+".probe")
		added[filepath.Join(pkgs[i].Dir, "compat_probe.go")] = write(t, tmp, probe+".go", source)
	}
	programs := []string{"./cmd/lam"}
	if i := slices.IndexFunc(pkgs, func(p *packages.Package) bool { return under(p, "cmd/lam-bench/internal/cli") }); i >= 0 { // releases up to 0.5 lack it
		source := "package cli\n" + read(t, "testdata/lam.probe")
		added[filepath.Join(pkgs[i].Dir, "compat_probe.go")] = write(t, tmp, "lam-bench.go", source)
		programs = append(programs, "./cmd/lam-bench")
	}
	overlay, err := json.Marshal(map[string]any{"Replace": added})
	if err != nil {
		t.Fatal(err)
	}
	found := set{}
	for _, program := range programs {
		cmd := exec.CommandContext(t.Context(), "go", "run", "-overlay", write(t, tmp, "overlay.json", string(overlay)))
		cmd.Args = append(append(cmd.Args, buildFlags()...), program)
		cmd.Dir, cmd.Env, cmd.Stderr = dir, buildEnv(), t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v in %s: %v", cmd, dir, err)
		}
		for line := range strings.Lines(string(out)) {
			if !strings.HasPrefix(line, "lam heir ") { // only the agents of its own build call it
				found[strings.TrimSpace(line)] = true
			}
		}
	}
	return found
}

func write(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// addDaemonCommands adds the commands of lamd, which are the cases of a switch, and its flags.
func (s *surface) addDaemonCommands(p *packages.Package, n ast.Node) {
	switch n := n.(type) {
	case *ast.CaseClause:
		for _, e := range n.List {
			if name := stringOf(p, e); name != "" && under(p, "cmd/lamd", "lamd/lamdmain") {
				s.commands["lamd "+name] = true
			}
		}
	case *ast.CallExpr:
		method, ok := n.Fun.(*ast.SelectorExpr)
		if !ok || len(n.Args) < 3 || !under(p, "lamd", "cmd/lamd", "lamd/lamdmain") || !hasType(p, method.X, "*flag.FlagSet") {
			return
		}
		name := stringOf(p, n.Args[0])
		if strings.HasSuffix(method.Sel.Name, "Var") {
			name = stringOf(p, n.Args[1])
		}
		if !strings.HasPrefix(method.Sel.Name, "Bool") {
			name += " VALUE"
		}
		s.commands["lamd run --"+name] = true
	}
}
