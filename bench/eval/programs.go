package eval

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/bench"
	"github.com/lampause/lampause/mpi/mpilib"
)

// The programs when none are named. Full are the paper's seven and IS, which take up to 20 seconds
// each on two cores. Quick are those that take a few, and still outlive a checkpoint.
const (
	Full  = "bt.A cg.B ep.B ft.B is.C lu.A mg.B sp.A"
	Quick = "bt.W ep.A lu.W mg.B sp.W"
)

// program is a file to run, with the MPI that it was built for.
type program struct {
	path string
	mpi  bench.Library
}

// Programs returns the names, as "cg.A", that words and classes ask for. A word is such a
// name, or a kernel, which stands for each of the classes. Without words all kernels
// are meant, in the classes of the list fallback unless some are given. known are the
// classes that there are.
//
// Expected errors: an unknown word or class.
func Programs(words, classes []string, fallback, known string) ([]string, error) {
	if len(words) == 0 {
		if words = strings.Fields(fallback); len(classes) > 0 {
			for i := range words {
				words[i], _, _ = strings.Cut(words[i], ".")
			}
		}
	}
	var out []string
	for _, word := range words {
		kernel, class, named := strings.Cut(word, ".")
		wanted := classes
		if named {
			wanted = []string{class}
		}
		if !slices.Contains(strings.Fields(bench.Kernels), strings.ToLower(kernel)) {
			return nil, fmt.Errorf("%q is no NAS program: these are %s, with a class as in cg.B", word, bench.Kernels)
		}
		if len(wanted) == 0 {
			return nil, fmt.Errorf("%s: which class? Say %[1]s.B, or --class B", word)
		}
		for _, c := range wanted {
			if c = strings.ToUpper(c); len(c) != 1 || !strings.Contains(known, c) {
				return nil, fmt.Errorf("class %q: not one of %s", c, known)
			}
			if name := strings.ToLower(kernel) + "." + c; !slices.Contains(out, name) {
				out = append(out, name)
			}
		}
	}
	return out, nil
}

// NPBClasses are those of NASA's programs; ours end with C.
const NPBClasses = bench.Classes + "DEF"

// InNPB lists the programs in the bin directory of NASA's NPB-MPI. It calls them cg.A.x
// since 3.4, and cg.A.4, for four ranks, before.
//
// Expected errors: those of the directory; there is none in it.
func InNPB(dir string) (string, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	name := regexp.MustCompile(`^((?:` + strings.ReplaceAll(bench.Kernels, " ", "|") + `)\.[` + NPBClasses + `])\.(?:x|\d+)$`)
	var found []string
	for _, f := range files {
		if m := name.FindStringSubmatch(f.Name()); m != nil {
			found = append(found, m[1])
		}
	}
	if len(found) == 0 {
		return "", fmt.Errorf("%s has no program like cg.A.x or cg.A.4; lam bench --help says how to build NPB-MPI", dir)
	}
	return strings.Join(slices.Compact(found), " "), nil
}

// unfit says why a program does not run on so many ranks, "" if it does.
func unfit(name string, ranks int, npb bool) string {
	kernel, _, _ := strings.Cut(name, ".")
	root := int(math.Sqrt(float64(ranks)))
	switch {
	case kernel == "ep":
	case npb && (kernel == "bt" || kernel == "sp"):
		if root*root != ranks {
			return "NASA's " + kernel + " needs a square number of ranks"
		}
	case ranks&(ranks-1) != 0:
		return kernel + " needs a power of two of ranks"
	}
	return ""
}

// provide builds the program of a case, or finds the user's. Without one for its number of
// ranks it returns nil, and the case says why.
func (p *Plan) provide(ctx context.Context, c *Case) (*program, error) {
	if why := unfit(c.Program, c.Ranks, c.NPB); why != "" {
		c.miss("all: " + why)
		return nil, nil
	}
	if !c.NPB {
		path := filepath.Join(p.Work, c.Program)
		return &program{path, p.MPI}, p.MPI.Build(ctx, p.Work, c.Program)
	}
	for _, end := range []string{strconv.Itoa(c.Ranks), "x"} {
		path := filepath.Join(p.NPBBin, c.Program+"."+end)
		if _, err := os.Stat(path); err != nil {
			continue
		}
		search := os.Getenv("LD_LIBRARY_PATH")
		if mpilib.File(path, search) == "" {
			return &program{path, bench.MPICH()}, nil
		}
		launcher, err := mpilib.Launcher(path, search)
		return &program{path, bench.OpenMPI(launcher)}, err
	}
	c.miss(fmt.Sprintf("all: there is no %s.x or %[1]s.%d among the programs of NPB", c.Program, c.Ranks))
	return nil, nil
}
