package policy

import (
	"go/ast"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// frozenNames has the declarations that recognise programs, libraries or their files by name, as PACKAGE.NAME, with
// the words of their strings. Remove words, and rename a key with its declaration, but add no word.
func frozenNames() map[string]string {
	return map[string]string{
		"aside.IsTransient":    "[0-9a-f][0-9a-f][0-9a-f][0-9a-f] /dev /proc /sys lam-",
		"aside.IsSession":      "hsperfdata_* ompi.*.[0-9]* ompi.[0-9]* openmpi-sessions-* prte.*.[0-9]* prterun.*.[0-9]* pmix.*.[0-9]* spmix_appdir_*",
		"aside.IsCache":        "/var/cache .cache __pycache__ .ccache .nv .fontconfig",
		"container.IsServer":   "exe squashfuse squashfuse_ll",
		"container.isRuntime":  "ch-run starter apptainer singularity",
		"record.Caches":        ".cache .ccache .nv",
		"mpi.IsContainer":      "apptainer singularity ch-run",
		"mpi.crayLibrary":      `/libmpi(fort)?_(cray|gnu|intel|aocc|amd|nvidia)[_0-9]*\.so`,
		"mpi.hydraProxy":       "hydra_pmi_proxy",
		"mpi.inspect":          "mpi4py python #!",
		"mpi.mayBeRank":        "orted prted hydra_pmi_proxy hydra_bstrap_proxy pmi_proxy cat cp date echo hostname ldd ls mkdir mv nproc rm rsync sleep tar true",
		"mpi.process":          "/proc/%d/ exe maps /libmpi libmpi root",
		"mpilib.isPython":      "python 0123456789.",
		"mpilib.launcherNames": "mpirun mpirun.mpich mpirun.openmpi mpiexec mpiexec.gforker mpiexec.hydra mpiexec.mpich mpiexec.openmpi orterun oshrun prte prterun",
		"netcall.LoadsMPI":     "libmpi.so libmpich.so",
		"pmi.meets":            "-allgather- bc-",
		"process.indexesLog":   "-shm -wal",
		"process.readByOthers": ".so libuct_cma mca_btl_vader mca_btl_sm mca_smsc_cma libopen-pal .80",
		"scratch.mpiSegment":   `^/dev/shm/((vader|sm)_segment\.|osc_(sm|rdma)\.|open_mpi\.|mpich_shar_|mpich_shm_|ucx_shm_|Intel_MPI_)`,
		"script.harmless":      `^\s*((module|ml|export|set|setenv|shopt|unset|source|\.|ulimit|umask|spack|conda)\s|\w+=|cd\s+["']?[/$~])`,
		"shell.isShell":        "0123456789.- sh ash dash bash ksh mksh zsh csh bsd-csh tcsh fish busybox",
		"sigtrace.inUCX":       "libucs.so",
		"snapshot.journals":    "-journal -wal -shm",
	}
}

// TestNameListsAreFrozen: a cure by name misses every other program with the same fault, and the same program under
// another name.
func TestNameListsAreFrozen(t *testing.T) {
	frozen, found := frozenNames(), map[string][]string{}
	for _, d := range productDeclarations(t) {
		if _, ok := frozen[d.name]; ok {
			found[d.name] = append(found[d.name], stringWords(d.node)...)
		}
	}
	for name, words := range frozen {
		if added := missingFrom(strings.Fields(words), found[name]); len(added) > 0 {
			t.Errorf("%s has gained %q: cure the fault for all programs, without a name", name, added)
		}
		if gone := missingFrom(found[name], strings.Fields(words)); len(gone) > 0 {
			t.Errorf("%s lacks %q: remove the words from frozenNames, or list the declaration to which they have moved", name, gone)
		}
	}
}

// messageText matches a format, or advice that names a call.
var messageText = regexp.MustCompile(`%s|\w\((pid)?\)`)

// stringWords returns the words of the strings below a node, except those of messages.
func stringWords(node ast.Node) (words []string) {
	for n := range ast.Preorder(node) {
		e, _ := n.(ast.Expr)
		text, _ := strconv.Unquote(literal(e)) // empty for other nodes
		if !messageText.MatchString(text) {
			words = append(words, strings.Fields(text)...)
		}
	}
	return words
}

func missingFrom(list, words []string) []string {
	return slices.DeleteFunc(slices.Clone(words), func(word string) bool { return slices.Contains(list, word) })
}
