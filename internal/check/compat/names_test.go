package compat

import (
	"fmt"
	"go/types"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// exported makes a qualified name such as image.Version an exported one.
const exported = "X·"

// goNames merges pkgs into one package that exports their public names. apidiff follows a type to
// its members, and through renames and aliases, only within a package. Merged, an internal type is
// compared exactly if a public name leads to it, wherever it is declared.
func goNames(pkgs []*packages.Package) *types.Package {
	merged := types.NewPackage("merged", "merged")
	for _, p := range pkgs {
		for _, name := range p.Types.Scope().Names() {
			obj := p.Types.Scope().Lookup(name)
			public := obj.Exported() && !internal(p) && p.Name != "main"
			name = exported + strings.TrimPrefix(p.PkgPath, module) + "." + name
			switch o := obj.(type) {
			case *types.TypeName:
				*o = *types.NewTypeName(o.Pos(), merged, name, o.Type()) // in place: the type points to it
			case *types.Const:
				obj = types.NewConst(o.Pos(), merged, name, o.Type(), o.Val())
			case *types.Var:
				obj = types.NewVar(o.Pos(), merged, name, o.Type())
			case *types.Func:
				obj = types.NewFunc(o.Pos(), merged, name, o.Signature())
			}
			if public {
				merged.Scope().Insert(obj)
			}
		}
	}
	return merged
}

// goChanges returns the incompatible changes. They leave out the new type, whose name may change.
func goChanges(old, now *types.Package) (changes []string) {
	noise := regexp.MustCompile(`^` + module + `[\w/]+\.|(merged\.)?` + exported)
	typeChange := regexp.MustCompile(`: changed from .*`)
	for _, c := range apidiff.Changes(old, now).Changes {
		if text := noise.ReplaceAllString(c.Message, ""); !c.Compatible && !formatRose(text) {
			changes = append(changes, typeChange.ReplaceAllString(text, ": type changed"))
		}
	}
	return changes
}

// formatRose reports whether a change is the rise of a constant that numbers a format.
func formatRose(change string) bool {
	formats := []string{"bench/eval.Version", "image.Version", "lamd/hosts.Protocol", "lamd/local.Version"}
	name, how, _ := strings.Cut(change, ": ")
	var from, to int
	_, err := fmt.Sscanf(how, "value changed from %d to %d", &from, &to)
	return err == nil && to > from && slices.Contains(formats, name)
}
