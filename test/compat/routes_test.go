package compat

import (
	"go/ast"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"

	"golang.org/x/tools/go/packages"
)

var (
	routePattern = regexp.MustCompile(`^([A-Z]+ )?/\S*$`)
	wildcard     = regexp.MustCompile(`\{\w+`)
)

// addRoutes adds the patterns in a call that has a ServeMux as its receiver or as an argument.
func (s *surface) addRoutes(p *packages.Package, n ast.Node, stack []ast.Node) {
	call, ok := n.(*ast.CallExpr)
	if !ok || !under(p, "lamd", "cli/web") || under(p, "lamd/lamdtest") {
		return
	}
	operands := slices.Clone(call.Args)
	if method, ok := call.Fun.(*ast.SelectorExpr); ok {
		operands = append(operands, method.X)
	}
	mux := slices.IndexFunc(operands, func(e ast.Expr) bool { return hasType(p, e, "*net/http.ServeMux") })
	if mux < 0 {
		return
	}
	for _, arg := range call.Args {
		for _, pattern := range stringsOf(p, arg, enclosing[*ast.RangeStmt](stack)) {
			if routePattern.MatchString(pattern) {
				s.routes[server(p, operands[mux], stack)+" "+wildcard.ReplaceAllString(pattern, "{")] = true
			}
		}
	}
}

// stringsOf returns the values of a constant, or of a constant plus the variable of a loop over constants.
func stringsOf(p *packages.Package, e ast.Expr, loop *ast.RangeStmt) []string {
	values := []string{stringOf(p, e)}
	if sum, ok := e.(*ast.BinaryExpr); ok && loop != nil && values[0] == "" {
		if list, ok := loop.X.(*ast.CompositeLit); ok {
			for _, item := range list.Elts {
				values = append(values, stringOf(p, sum.X)+stringOf(p, item))
			}
		}
	}
	return values
}

// server says who answers the routes of a mux, as several servers have the same ones.
func server(p *packages.Package, mux ast.Expr, stack []ast.Node) string {
	for _, dir := range []string{"cli/web", "lamd/boot/local", "lamd/node/metrics", "lamd/pod"} {
		if under(p, dir) {
			return filepath.Base(dir)
		}
	}
	if fn := enclosing[*ast.FuncDecl](stack); under(p, "lamd/api") || fn != nil && fn.Name.Name == "control" {
		return "socket"
	}
	if types.ExprString(mux) == "unixMux" || filepath.Base(p.Fset.File(mux.Pos()).Name()) == "jobsapi.go" {
		return "socket" // in the first release
	}
	return "peers"
}
