package compat

import (
	"go/ast"
	"go/constant"
	"go/types"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

const module = "github.com/lampause/lampause/"

// surface is what one version of the module offers to its users.
type surface struct {
	commands, routes, events set
	documents                []document
}

type set map[string]bool

// missingIn returns the members of s that other lacks, sorted.
func (s set) missingIn(other set) (missing []string) {
	for member := range s {
		if !other[member] {
			missing = append(missing, member)
		}
	}
	slices.Sort(missing)
	return missing
}

// buildEnv and buildFlags are those of the programs, so that the build cache is shared.
func buildEnv() []string   { return append(os.Environ(), "CGO_ENABLED=0") }
func buildFlags() []string { return []string{"-trimpath", "-buildvcs=false"} }

// load reads the module in dir, without its tests and their helpers.
func load(t *testing.T, dir string) *surface {
	t.Helper()
	cfg := &packages.Config{Context: t.Context(), Dir: dir, Env: buildEnv(), BuildFlags: buildFlags(), Mode: packages.NeedName | packages.NeedFiles}
	var paths []string
	for _, p := range loadPackages(t, cfg, "./...") {
		if !under(p, "test", "internal/e2e") && (!internal(p) || !strings.HasSuffix(p.Name, "test")) {
			paths = append(paths, p.PkgPath)
		}
	}
	cfg.Mode = packages.LoadSyntax
	pkgs := loadPackages(t, cfg, paths...)
	s := &surface{commands: probeCommands(t, dir, pkgs), routes: set{}, events: set{}}
	for _, p := range pkgs {
		for _, f := range p.Syntax {
			ast.PreorderStack(f, nil, func(n ast.Node, stack []ast.Node) bool {
				s.addDaemonCommands(p, n)
				s.addRoutes(p, n, stack)
				s.addDocuments(p, n, stack)
				s.addEvents(p, n)
				return true
			})
		}
	}
	return s
}

func loadPackages(t *testing.T, cfg *packages.Config, patterns ...string) []*packages.Package {
	t.Helper()
	pkgs, err := packages.Load(cfg, patterns...)
	if err != nil || packages.PrintErrors(pkgs) > 0 {
		t.Fatalf("cannot load the packages in %s: %v", cfg.Dir, err)
	}
	return pkgs
}

func internal(p *packages.Package) bool { return strings.Contains(p.PkgPath+"/", "/internal/") }

// moved has today's names for the folders of releases up to 0.5 that the checks look for.
var moved = strings.NewReplacer(
	module+"web", "cli/web", module+"internal/cmdline", "cli/cmdline", module+"internal/check", "test",
	module+"internal/control", "internal/api/control", module+"internal/apierror", "internal/api/apierror",
	module+"internal/lamdmain", "lamd/lamdmain", module+"lamd/local", "lamd/boot/local", module+"lamd/metrics", "lamd/node/metrics",
	module, "",
)

// under reports whether p is in or below one of the directories.
func under(p *packages.Package, dirs ...string) bool {
	path := moved.Replace(p.PkgPath)
	return slices.ContainsFunc(dirs, func(dir string) bool {
		rest, ok := strings.CutPrefix(path, dir)
		return ok && (rest == "" || rest[0] == '/')
	})
}

// stringOf returns the value of a constant string, and "" for any other expression.
func stringOf(p *packages.Package, e ast.Expr) string {
	if v := p.TypesInfo.Types[e].Value; v != nil && v.Kind() == constant.String {
		return constant.StringVal(v)
	}
	return ""
}

func hasType(p *packages.Package, e ast.Expr, name string) bool {
	return types.TypeString(p.TypesInfo.TypeOf(e), nil) == name
}

// enclosing returns the innermost node of type T, or nil.
func enclosing[T ast.Node](stack []ast.Node) (found T) {
	for _, n := range stack {
		if match, ok := n.(T); ok {
			found = match
		}
	}
	return found
}
