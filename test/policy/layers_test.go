package policy

import (
	"path"
	"strings"
	"testing"
)

// layers is the order of the tree, from the top. A package belongs to the longest folder that holds it, and imports
// only from that folder and from later lines. So the folders of one line never import each other. DIR/* stands for each
// folder in DIR.
const layers = `
bench/run
test
cmd/lam-bench
bench
cmd/*

batch
batch/internal/commands
batch/internal/proctool
batch/internal
batch/internal/carry
batch/internal/rerun
batch/internal/call
batch/internal/streams
batch/internal/workspace
batch/internal/ledger
batch/internal/rerun/replay
batch/internal/rerun/shell
batch/internal/machine
batch/internal/system
batch/internal/step/options
batch/internal/host batch/internal/step/site

cli/*

lamd/lamdmain
lamd mpirun
lamd/boot lamd/api lamd/images lamd/leader/* lamd/node lamd/node/* lamd/pod
lamd/pod/* lamd/lamdtest
lamd/peer
lamd/doctor lamd/gate
lamd/internal

engine

pause migrate scheduler membership journal
journal/internal/record
journal/internal/playback
journal/internal/outside
journal/internal/store
journal/internal/vfs
journal/internal/*

intercept
process
mpi image
internal/api
internal/files
internal/kernel
internal/base
job
`

// findLayer returns the folder of layers to which a package belongs, and its line; "" if there is none.
func findLayer(pkg string) (folder string, line int) {
	for folder = pkg; folder != "."; folder = path.Dir(folder) {
		for _, name := range []string{folder, path.Dir(folder) + "/*"} {
			for line, text := range strings.Split(layers, "\n") {
				if strings.Contains(" "+text+" ", " "+name+" ") {
					return folder, line
				}
			}
		}
	}
	return "", 0
}

// checkImport says why package from may not import package to, "" when it may.
func checkImport(from, to string) string {
	upper, above := findLayer(from)
	lower, below := findLayer(to)
	switch {
	case upper == "" || lower == "":
		return "give the new folder its line in layers"
	case upper == lower, above < below:
		return ""
	case above == below:
		return upper + " and " + lower + " are on one line of layers, and meet further up"
	}
	return lower + " is above " + upper + " in layers"
}

// TestImportDirections holds the map in docs/ARCHITECTURE.md.
func TestImportDirections(t *testing.T) {
	for _, f := range source(t) {
		for imp, pos := range f.imports() {
			to, ours := strings.CutPrefix(imp, module)
			if !ours || f.test && (strings.HasSuffix(to, "test") || underAny(to, []string{"test", "engine/sandbox", "engine/pid1"})) {
				continue // tests have their helpers, and private namespaces to run in
			}
			if why := checkImport(f.pkg, to); why != "" {
				t.Errorf("%s: %s imports %s: %s", f.at(pos), f.pkg, to, why)
			}
		}
	}
}

func TestCheckImport(t *testing.T) {
	for _, c := range []struct {
		from, to string
		bad      bool
	}{
		{"pause", "migrate", true},
		{"membership/tree", "scheduler", true},
		{"membership", "membership/memnet", false},
		{"journal/internal/playback", "journal", true},
		{"journal/internal/playback", "journal/internal/outside", false},
		{"journal/internal/gate", "journal/internal/call", true},
		{"job", "image", true},
		{"image", "job", false},
		{"internal/kernel", "internal/files/aside", true},
		{"lamd", "lamd/pod/stdio", false},
		{"lamd/pod/stdio", "lamd/pod", true},
		{"lamd/pod/stdio", "lamd/pod/lease", true},
		{"lamd/pod", "lamd/node", true},
		{"lamd/images", "lamd", true},
		{"lamd/api", "mpirun", true},
		{"batch/internal/solo", "batch/internal/proctool", true},
		{"batch/internal/ledger", "batch/internal/carry", true},
		{"cmd/lamd", "cmd/lam/internal/cli", true},
		{"cmd/lam", "cmd/lam/internal/cli", false},
		{"cmd/lam/internal/cli", "bench", true}, // checkpoints copy lam
		{"cmd/lam-bench/internal/cli", "bench/eval", false},
		{"lamd", "test/tier", true},
		{"internal/new", "job", true},
	} {
		if got := checkImport(c.from, c.to) != ""; got != c.bad {
			t.Errorf("%s imports %s: forbidden %v, want %v", c.from, c.to, got, c.bad)
		}
	}
}
