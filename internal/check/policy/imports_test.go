package policy

import (
	"go/ast"
	"path"
	"slices"
	"strings"
	"testing"
)

// siblings meet in lamd/ only, through interfaces that the consumer defines.
func siblings() []string {
	return []string{"membership", "scheduler", "pause", "migrate", "journal", "pmi"}
}

// shared are the packages below lamd that several parts of the daemon use, or that are
// programs of their own. Every other one is a part.
func shared() []string {
	return []string{"frames", "gate", "hosts", "internal", "keep", "lamdtest", "leftover", "local", "lull", "nodeapi", "nodelink", "pod"}
}

// partOf returns the part of the daemon to which a package belongs, "" for none. Parts
// meet in lamd, which wires them together; what daemons say to each other is in lamd/nodeapi.
func partOf(pkg string) string {
	rest, ok := strings.CutPrefix(pkg, "lamd/")
	name, _, _ := strings.Cut(rest, "/")
	if !ok || slices.Contains(shared(), name) {
		return ""
	}
	return name
}

// tops are the directories at the top of the drawing: they may import what they like.
func tops() []string {
	return []string{"cmd", "internal/lamdmain", "bench", "internal/check"}
}

// layers lists what the packages at and below a directory may import of our own
// module, besides themselves and packages below them. A directory without an
// entry may import nothing of ours, unless it is one of tops.
func layers() []struct {
	dir  string
	may  []string
	note string
} {
	return []struct {
		dir  string
		may  []string
		note string
	}{
		{"job", nil, "vocabulary: the standard library only"},
		{"internal/kernel", nil, "raw calls know nothing of us"},
		{"internal/pid1", []string{"internal/kernel"}, "what the inits share knows nothing of us"},
		{"internal/netcall", []string{"internal/netnames", "internal/kernel"}, "what pod-init asks of its supervisor"},
		{"internal/netnames", []string{"job", "internal/kernel"}, "addresses, ports and abstract names of pods"},
		{"internal/unmapped", []string{"internal/kernel"}, "ids that a user namespace hides"},
		{"internal/paths", []string{"job", "internal/podapi", "internal/control"}, "knows the names of sockets"},
		{"internal/private", []string{"job", "internal/apierror", "internal/hostfile", "internal/paths"}, "what mpirun asks of lam"},
		{"internal/usertext", nil, "a leaf"},
		{"internal/hostfile", []string{"job", "internal/usertext"}, "a leaf"},
		{"internal/apierror", []string{"job"}, "what errors are called at the wire"},
		{"internal/podapi", []string{"job", "internal/apierror"}, "types and client of a protocol"},
		{"internal/control", []string{"job", "internal/apierror", "internal/kernel"}, "types and client of a protocol"},
		{"image", []string{"internal/fileid", "internal/usertext", "journal/quota", "job", "internal/host/statefile", "internal/kernel/arch", "internal/kernel/filesys", "internal/kernel/procfs"}, "format and store"},
		{"internal/proc", []string{"job", "image", "internal/kernel"}, "one process"},
		{"internal/sigtrace", []string{"internal/kernel", "internal/proc"}, "the tracer in an init"},
		{"internal/intercept", []string{"internal/kernel", "internal/proc", "internal/sigtrace"}, "stops calls; knows no handler"},
		{"internal/view", []string{"internal/netnames", "internal/fileid", "internal/intercept", "internal/kernel", "internal/netcall", "internal/proc", "internal/rankenv", "internal/stream/datagram", "internal/unmapped"}, "handlers; they know no backend"},
		{"internal/stream", []string{"internal/netnames", "job", "image", "internal/kernel", "internal/proc"}, "byte streams"},
		{"membership", []string{"job"}, "a sibling; gossip knows no jobs"},
		{"scheduler", []string{"job", "internal/cost", "internal/cpus", "internal/usertext", "internal/apierror", "internal/podapi", "internal/control", "internal/host/statefile", "internal/trust"}, "a sibling"},
		{"pmi", []string{"job", "internal/host/statefile"}, "a sibling"},
		{"internal/scratchdir", []string{"job", "internal/kernel/filesys"}, "which node-local files are a job's"},
		{"internal/mask", []string{"job", "internal/kernel/filesys"}, "hides checkpoints from a script"},
		{"internal/state/scratch", []string{"internal/filever", "job", "image", "internal/aside", "internal/kernel", "internal/scratchdir", "internal/state/fdkind"}, "their contents in images"},
		{"journal", []string{"internal/host/lease", "internal/fileid", "internal/netcall", "internal/filever", "internal/mask", "internal/unmapped", "internal/scratchdir", "job", "internal/writelog", "internal/finddir", "internal/apierror", "internal/aside", "internal/kernel", "internal/proc", "internal/intercept", "internal/view", "internal/host/statefile", "internal/syspath"}, "a sibling"},
		{"internal/state/container", []string{"job", "image", "internal/kernel", "internal/proc"}, "namespaces inside a pod"},
		{"internal/state/fdkind", []string{"internal/netnames", "internal/state/container", "job", "image", "internal/kernel", "internal/proc", "internal/stream", "internal/syspath"}, "one file for each kind of descriptor"},
		{"internal/state/placement", []string{"image", "internal/cpus", "internal/kernel", "internal/proc"}, "NUMA nodes and huge pages"},
		{"process", []string{"internal/netnames", "internal/state/placement", "internal/unmapped", "internal/state/fdkind", "internal/xsave", "job", "image", "internal/aside", "internal/finddir", "internal/stream", "internal/proc", "internal/kernel", "internal/host/limits"}, "what the kernel keeps of a process"},
		{"internal/state/helper", []string{"job", "image"}, "our own programs inside a job"},
		{"internal/state/bulk", []string{"job", "image", "internal/kernel"}, "the memory that a standby holds"},
		{"internal/state/identity", []string{"job", "image", "internal/aside", "internal/fileid", "internal/kernel", "internal/rankenv", "internal/state/scratch", "internal/syspath"}, "which files a restore has renumbered"},
		{"internal/state/restore", []string{"image", "process", "internal/proc"}, "one order for rollback and restart"},
		{"pause", []string{"internal/host/oom", "internal/netnames", "internal/fileid", "internal/unmapped", "internal/state", "process", "job", "image", "internal/proc", "internal/stream", "internal/kernel", "internal/podapi", "internal/syspath"}, "a sibling"},
		{"migrate", []string{"internal/host/oom", "internal/netnames", "internal/filever", "internal/state", "internal/xsave", "process", "job", "image", "internal/proc", "internal/stream", "internal/kernel"}, "a sibling"},
		{"internal/cpus", []string{"job", "internal/usertext"}, "a leaf"},
		{"internal/host/limits", []string{"job"}, "a leaf"},
		{"internal/treeload", []string{"internal/podapi", "job", "lamd/nodeapi", "membership/tree"}, "a wire format, for the daemon and its simulation"},
		{"internal/remote", []string{"internal/kernel/procfs", "internal/usertext"}, "ssh between the hosts of a job"},
		{"internal/xsave", nil, "a leaf"},
		{"internal/cost", nil, "a leaf"},
		{"internal/wait", nil, "a leaf"},
		{"internal/progress", nil, "a leaf"},
		{"internal/meter", []string{"job"}, "counts bytes"},
		{"internal/finddir", nil, "a leaf"},
		{"internal/filever", nil, "a leaf"},
		{"internal/fileid", nil, "a leaf"},
		{"internal/host/companion", nil, "a leaf"},
		{"internal/fabriccheck", []string{"internal/host/companion", "internal/mpilib"}, "runs the check of a fabric"},
		{"internal/host/logfile", nil, "a leaf"},
		{"lamd/internal/keylock", nil, "a leaf"},
		{"lamd/internal/logind", []string{"internal/kernel/procfs"}, "a leaf"},
		{"internal/usertext/nearest", nil, "a leaf"},
		{"internal/host/version", nil, "a leaf"},
		{"internal/host/statefile", []string{"job"}, "a leaf"},
		{"internal/host/lease", []string{"internal/host/statefile", "internal/kernel/procfs"}, "knows which process holds a file"},
		{"internal/host/oom", []string{"job", "internal/kernel/procfs"}, "a leaf"},
		{"internal/aside", []string{"job", "internal/mask", "internal/host/statefile", "internal/kernel/filesys"}, "what a rollback discards"},
		{"internal/trust", []string{"job", "internal/host/statefile"}, "who belongs to a cluster"},
		{"internal/rankenv", []string{"job", "internal/mpilib", "internal/kernel/arch", "internal/host/companion", "internal/host/statefile"}, "a leaf"},
		{"internal/mpilib", []string{"internal/kernel/arch"}, "a leaf"},
		{"internal/syspath", []string{"job"}, "whose a file is"},
		{"internal/startfiles", []string{"job", "image", "internal/filever", "internal/mpilib", "internal/state/helper", "internal/syspath"}, "the files that a command line names"},
		{"internal/config", []string{"internal/usertext/nearest", "internal/usertext"}, "a leaf"},
		{"internal/writelog", nil, "a leaf"},
		{"batch", []string{"internal", "job", "image", "journal", "migrate", "pause", "pmi", "process", "mpirun", "lamd/hosts", "lamd/local"}, "batch jobs; they boot a cluster and are its client"},
		{"batch/internal/carry", []string{"internal/host/lease", "internal/hostfile", "internal/apierror", "internal/usertext", "internal/cost", "internal/scratchdir", "internal/filever", "internal/finddir", "internal/writelog", "job", "internal/control", "image", "journal", "internal/aside", "internal/engine/undo", "internal/startfiles", "internal/state/helper", "internal/host/statefile", "internal/syspath", "internal/kernel/filesys", "internal/kernel/procfs", "batch/internal/step/options", "batch/internal/step/site"}, "what checkpoints and restarts programs is given to it"},
		{"internal/engine", []string{
			"internal/host/oom", "internal/fileid", "internal/state/identity", "internal/scratchdir", "internal/state/bulk", "internal/proc", "internal/unmapped", "internal/mask",
			"job", "image", "journal", "migrate", "pause", "process", "internal/aside", "internal/kernel", "internal/netcall", "internal/netnames", "internal/remote", "internal/pid1", "internal/host/statefile", "internal/state/fdkind", "internal/stream",
		}, "what a cluster and a single program do alike"},
		{"batch/internal/nodes", []string{
			"internal/cost", "internal/aside", "internal/kernel/filesys", "batch/internal/carry", "job", "image", "journal", "mpirun", "lamd/hosts", "lamd/local", "internal/apierror", "internal/control",
			"internal/engine/undo", "internal/mask", "internal/host/version", "internal/hostfile", "internal/paths",
		}, "a cluster in an allocation; knows no flags and no batch system"},
		{"batch/internal/slurm", []string{
			"internal/usertext", "batch/internal/carry", "batch/internal/nodes", "job", "image", "mpirun", "lamd/hosts", "internal/control",
			"internal/hostfile", "internal/mpilib", "internal/paths", "batch/internal/step", "internal/rankenv", "internal/host/statefile",
		}, "steps and clusters under Slurm; knows no flags"},
		{"batch/internal/solo", []string{
			"internal/fileid", "internal/cpus", "internal/engine", "internal/mask", "internal/scratchdir", "internal/state/scratch",
			"job", "image", "journal", "migrate", "pause", "process", "internal/apierror", "batch/internal/carry", "internal/kernel",
			"internal/pid1", "internal/proc", "internal/rankenv", "internal/readers", "internal/host/statefile", "internal/stream", "internal/syspath",
		}, "one program without a cluster; knows no command line and no daemon"},
		{"internal/check/browsertest", nil, "a browser for tests"},
		{"internal/check/testreport", nil, "a leaf"},
		{"internal/check/chaos", []string{"job"}, "plans and verdicts; internal/check/e2e plays them"},
		{"internal/check/controltest", []string{"job", "internal/paths", "internal/apierror", "internal/control"}, "a daemon for tests"},
		{"internal/check/progtest", []string{"internal/host/companion", "internal/mpilib/mpich"}, "programs for tests"},
		{"internal/check/slurmtest", []string{"internal/check"}, "a batch system for tests"},
		{"internal/readers", []string{"internal/kernel", "internal/proc"}, "who reads a pipe"},
		{"internal/doctor", []string{"job", "internal/cost", "internal/trips", "internal/usertext", "internal/rankenv", "internal/fabriccheck", "internal/engine/sandbox", "internal/pid1", "internal/proc", "internal/stream", "internal/cpus", "internal/host/companion", "internal/kernel", "internal/host/limits", "internal/mpilib/mpich", "internal/mpilib", "internal/paths", "internal/host/version", "lamd/nodelink"}, "tries what a machine can do"},
		{"lamd", slices.Concat(siblings(), []string{
			"internal/scratchdir", "internal/state/scratch", "internal/state/bulk", "internal/state/helper", "internal/unmapped", "internal/aside", "internal/netnames",
			"job", "image", "process", "internal/apierror", "internal/config", "internal/control", "internal/cost", "internal/cpus", "internal/doctor", "internal/engine",
			"internal/fabriccheck", "internal/fileid", "internal/hostfile", "internal/kernel", "internal/host/companion", "internal/host/limits", "internal/host/logfile", "internal/host/oom",
			"internal/host/version", "internal/mpilib", "internal/paths", "internal/pid1", "internal/podapi", "internal/proc", "internal/readers",
			"internal/netcall", "internal/rankenv", "internal/remote", "internal/startfiles", "internal/host/statefile", "internal/stream", "internal/treeload", "internal/trust", "internal/usertext",
		}), "the daemon; knows no client"},
		{"internal/cmdline", []string{
			"job", "journal", "mpirun", "internal/apierror", "internal/aside", "internal/config", "internal/control", "internal/host/version",
			"internal/paths", "internal/state/helper", "internal/usertext",
		}, "what the commands of lam share; knows none of them"},
		{"web", []string{"job", "internal/apierror", "internal/control"}, "a page; knows the API only"},
		{"mpirun", []string{"job", "journal", "internal/aside", "internal/apierror", "internal/config", "internal/usertext/nearest", "internal/control", "internal/paths", "internal/hostfile", "internal/host/limits", "internal/mpilib/mpich", "internal/mpilib", "internal/rankenv", "internal/startfiles", "internal/host/statefile", "internal/usertext", "internal/private"}, "a client"},
	}
}

// TestImportDirections holds the map in docs/ARCHITECTURE.md.
func TestImportDirections(t *testing.T) {
	ex := except(map[string]string{
		"image -> internal/kernel": "the table of features, and one type: a rank's memory that cannot be read is not a failing disk",
	})
	defer ex.check(t)
	for _, f := range source(t) {
		for imp, pos := range f.imports() {
			to, ours := strings.CutPrefix(imp, module)
			if !ours {
				continue
			}
			if f.test && (strings.HasSuffix(to, "test") || under(to, "internal/check") || to == "internal/engine/sandbox" || to == "internal/pid1") {
				continue // helpers made for tests; private namespaces to test in
			}
			if why := forbidden(f.pkg, to); why != "" && !ex.has(f.pkg+" -> "+to) {
				t.Errorf("%s: %s imports %s: %s", f.at(pos), f.pkg, to, why)
			}
		}
	}
}

// forbidden says why package from may not import package to, "" when it may.
func forbidden(from, to string) string {
	if isCommand(to) {
		return "nobody imports a command"
	}
	if under(to, "cmd/lam") && !under(from, "cmd/lam") {
		return "the command line of lam is in no other program"
	}
	if under(to, "bench") && !underAny(from, []string{"bench", "cmd/lam-bench", "internal/check/e2e", "internal/check/figures"}) {
		return "checkpoints copy lam, lamd and mpirun, so benchmarks are in lam-bench alone"
	}
	if to == "batch" && !under(from, "cmd/lam") {
		return "the entry of batch is for lam alone"
	}
	if underAny(to, []string{"batch/internal/commands", "batch/internal/proctool"}) && !slices.Contains([]string{"batch", "batch/internal/commands", to}, from) {
		return "the packages that run a batch job know no command line"
	}
	if rest, ok := strings.CutPrefix(from, "lamd/pod/"); ok && under(to, "lamd/pod") {
		if part, _, _ := strings.Cut(rest, "/"); !under(to, "lamd/pod/"+part) {
			return "a part of the supervisor sees neither its owner nor another part; they meet in lamd/pod"
		}
	}
	for _, a := range siblings() {
		for _, b := range siblings() {
			if a != b && under(from, a) && under(to, b) {
				return "siblings never import each other; they meet in lamd/"
			}
		}
	}
	if from != "lamd" && under(from, "lamd") && to == "lamd" {
		return "a part of the daemon never sees its owner"
	}
	if part := partOf(to); part != "" && from != "lamd" && from != "internal/lamdmain" && partOf(from) != part {
		return "a part of the daemon is imported by lamd and its main alone"
	}
	if under(to, "internal/stream") && underAny(from, []string{"lamd/lead", "lamd/relay", "lamd/nodeapi", "lamd/api"}) {
		return "marks of connections are opaque to the leader; lamd gives it the function that pairs them"
	}
	if under(from, "journal/internal") && under(to, "journal") && from != to && journalLevel(to) >= journalLevel(from) {
		return "a part of the journal imports only those of a lower journalLevel, and never the root"
	}
	return outOfLayer(from, to)
}

// journalLevel orders the packages at and below journal.
func journalLevel(pkg string) int {
	const parts = "journal/internal"
	upper := []string{parts + "/vfs", parts + "/store", parts + "/outside", parts + "/playback"}
	if !underAny(pkg, []string{parts, "journal/quota"}) {
		return len(upper)
	}
	return slices.Index(upper, pkg) // the other parts are leaves
}

// outOfLayer is forbidden for the table of layers.
func outOfLayer(from, to string) string {
	if a, b := carryPosition(from), carryPosition(to); a >= 0 && b >= 0 {
		if b > a {
			return "a package of carryParts imports only those before it"
		}
		return ""
	}
	from, to = foldCarryPart(from), foldCarryPart(to)
	if to == "internal/wait" && !underAny(from, []string{"job", "internal/kernel"}) {
		return "" // an extension of the standard library
	}
	if to == "internal/progress" && !underAny(from, []string{"job", "internal/wait"}) {
		return "" // wherever work is done or waited for
	}
	if to == "internal/meter" && !underAny(from, []string{"job", "internal/kernel", "internal/wait", "internal/progress"}) {
		return "" // wherever bytes are moved
	}
	placed := underAny(from, tops())
	for _, l := range layers() {
		if !under(from, l.dir) {
			continue
		}
		if placed = true; !under(to, l.dir) && !underAny(to, l.may) {
			return "below " + l.dir + " (" + l.note + ") only " + orNothing(l.may) + " may be imported"
		}
	}
	if !placed && !under(to, from) {
		return "it has no entry in layers yet"
	}
	return ""
}

func orNothing(l []string) string {
	if len(l) == 0 {
		return "nothing of ours"
	}
	return strings.Join(l, ", ")
}

// TestForbidden shows that the rule above catches what it should.
func TestForbidden(t *testing.T) {
	for _, c := range []struct {
		from, to string
		bad      bool
	}{
		{"pause", "migrate", true},
		{"membership/tree", "scheduler", true},
		{"membership", "membership/memnet", false},
		{"journal/internal/playback", "journal", true},
		{"journal/internal/playback", "journal/internal/outside", false},
		{"journal/internal/outside", "journal/internal/playback", true},
		{"journal/internal/store", "journal/internal/outside", true},
		{"job", "image", true},
		{"internal/view/stat", "internal/sigtrace", true},
		{"journal/witness", "internal/sigtrace", true},
		{"image", "job", false},
		{"internal/kernel", "job", true},
		{"lamd/pod/stdio", "lamd/pod", true},
		{"lamd/pod/stdio", "lamd/pod/lease", true},
		{"lamd/pod", "lamd/pod/stdio", false},
		{"lamd/pod/stdio", "lamd/nodelink", false},
		{"lamd", "pause", false},
		{"pmi", "lamd", true},
		{"lamd", "cmd/lamd", true},
		{"cmd/lamd", "cmd/lam/internal/cli", true},
		{"cmd/lam", "cmd/lam/internal/cli", false},
		{"batch/internal/solo", "batch/internal/proctool", true},
		{"batch/internal/ledger", "batch/internal/system", false},
		{"batch/internal/ledger", "batch/internal/carry", true},
		{"batch/internal/ledger", "pause", true},
		{"cmd/lam/internal/cli", "batch", false},
		{"cmd/lamd", "batch", true},
		{"batch", "cmd/lam/internal/cli", true},
		{"batch/internal/script", "batch/internal/commands", true},
		{"batch/internal/commands", "scheduler", true},
		{"lamd/images", "lamd", true},
		{"lamd", "lamd/images", false},
		{"lamd/images", "lamd/nodeapi", false},
		{"lamd/new", "lamd/images", true},
		{"lamd/pod", "lamd/node", true},
		{"lamd/lead", "internal/stream", true},
		{"scheduler/conduct", "internal/stream", true},
		{"lamd/api", "mpirun", true},
		{"internal/new", "lamd", true},
		{"bench/scale", "scheduler", false},
		{"cmd/lam/internal/cli", "bench", true},
		{"internal/lamdmain", "bench/report", true},
		{"cmd/lam-bench/internal/cli", "bench/eval", false},
	} {
		if got := forbidden(c.from, c.to) != ""; got != c.bad {
			t.Errorf("%s imports %s: forbidden %v, want %v", c.from, c.to, got, c.bad)
		}
	}
}

// TestPartsAreTestedAlone: every package below lamd has tests of its own. They build it alone,
// as they may import neither its owner nor another part.
func TestPartsAreTestedAlone(t *testing.T) {
	tested := map[string]bool{}
	for _, f := range source(t) {
		if under(f.pkg, "lamd") && !strings.HasSuffix(f.pkg, "test") {
			tested[f.pkg] = tested[f.pkg] || f.test && slices.ContainsFunc(f.ast.Decls, isTest)
		}
	}
	for part, has := range tested {
		if !has {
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
		{"github.com/zeebo/xxh3", []string{"image", "internal/state/bulk", "internal/stream", "mpirun"}},
		{"github.com/klauspost/compress", []string{"image", "mpirun"}},
		{"github.com/spf13/cobra", []string{"batch/internal/commands", "batch/internal/proctool", "internal/cmdline", "cmd/lam/internal/cli", "cmd/lam-bench/internal/cli", "lamd", "mpirun"}},
		{"github.com/pelletier/go-toml", []string{"internal/config", "cmd/lam/internal/cli", "lamd"}},
		{"gonum.org/v1/gonum", []string{"bench"}},
		{"gonum.org/v1/plot", []string{"bench/report"}},
		{"github.com/prometheus", []string{"lamd/metrics"}},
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

// carryParts are package carry and the packages that it is built on, from the bottom up.
func carryParts() []string {
	return []string{"host", "system", "machine", "rerun/shell", "rerun/replay", "ledger", "workspace", "streams", "rerun", "carry"}
}

// carryPosition returns the position of a package in carryParts, or -1.
func carryPosition(pkg string) int {
	return slices.IndexFunc(carryParts(), func(part string) bool { return under(pkg, "batch/internal/"+part) })
}

// foldCarryPart returns the name of a package in layers, where carry stands for all of carryParts.
func foldCarryPart(pkg string) string {
	if carryPosition(pkg) >= 0 {
		return "batch/internal/carry"
	}
	return pkg
}
