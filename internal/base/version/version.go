// Package version reports which build of lampause a program is. It stands alone, so that
// lamd and mpirun need not link the whole command line of lam for it.
package version

import (
	"cmp"
	"runtime/debug"
)

// Release is the number of the latest release in CHANGELOG.md, followed by "+" while that has unreleased changes.
const Release = "0.5+"

// Version describes the build.
type Version struct {
	Release  string `json:"release"`
	Version  string `json:"version"`            // of the Go module, "devel" if unknown
	Revision string `json:"revision,omitempty"` // commit, "+dirty" when the tree was changed
	Go       string `json:"go"`
}

// Build reads what the Go tool recorded in the program.
func Build() Version {
	v := Version{Release: Release, Version: "devel"}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	v.Go = info.GoVersion
	if info.Main.Version != "" && info.Main.Version != "(devel)" {
		v.Version = info.Main.Version
	}
	dirty := false
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Revision = s.Value[:min(12, len(s.Value))]
		case "vcs.modified":
			dirty = s.Value == "true"
		}
	}
	if dirty && v.Revision != "" {
		v.Revision += "+dirty"
	}
	return v
}

// String is the line that `lam version` and `lamd version` print. The hosts of a cluster compare it, so a
// build outside of a checkout, which has no commit, shows its module's version.
func (v Version) String() string {
	return "lampause " + v.Release + " (" + cmp.Or(v.Revision, v.Version) + ") " + v.Go
}
