package selftest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/lampause/lampause/lamd/doctor"
	"github.com/lampause/lampause/mpi/companion"
	"github.com/lampause/lampause/mpi/mpilib"
)

const checkResults = "MPI results"

// results runs mpicheck on the paths that jobs get here, and names the parts that fail. The paths between nodes
// need a cluster, and the one of --fabric an adapter to be of interest.
func (w *workspace) results(ctx context.Context, p program, cluster bool) doctor.Result {
	var tried, faults []string
	o := w.try(ctx, "results", p, func(ctx context.Context, t *trial) error {
		program := filepath.Join(w.dir, "programs", "mpicheck", "mpicheck")
		sources, _ := filepath.Glob(filepath.Join(w.dir, "programs", "mpicheck", "*.c")) // then the compiler complains
		if err := t.run(ctx, slices.Concat([]string{doctor.Compiler(), "-o", program}, sources, []string{"-pthread"})...); err != nil {
			return err
		}
		check := func(path string, argv ...[]string) {
			tried = append(tried, path)
			if failed := t.failingParts(ctx, slices.Concat(argv...)); len(failed) > 0 {
				faults = append(faults, path+": "+strings.Join(failed, ", "))
			}
		}
		check("on one node", []string{"proc", "run", "--"}, p.launcher, []string{program})
		if !cluster {
			return ctx.Err()
		}
		return t.inCluster(ctx, func() error {
			run := strings.Fields("run -n 2 --spares 0 --ckpt-interval 1h --output live --launcher auto --class normal --fabric")
			check("between nodes", run, []string{"off", program})
			adapters, _ := filepath.Glob("/dev/infiniband/uverbs*") // the pattern is valid
			_, lacks := companion.Find(companion.FabricLibrary)
			if len(adapters) > 0 && lacks == nil && mpilib.WithoutLibfabric(program, os.Getenv("LD_LIBRARY_PATH")) == "" {
				check("with --fabric", run, []string{"socket", program})
			}
			return ctx.Err()
		})
	})
	r := doctor.Result{Check: checkResults, Status: doctor.Warn, Output: o.output}
	switch {
	case len(faults) > 0:
		r.Detail, r.Cure = "wrong "+strings.Join(faults, "; "), "programs that make these calls need another release of the MPI; docs/programs.md lists the known faults"
		if ctx.Err() != nil {
			r.Cure += "; the check did not finish, so " + cureSlow
		}
	case o.err != nil:
		r.Detail, r.Cure = "not checked: "+o.err.Error(), cureSlow
	default:
		r.Status, r.Detail, r.Output = doctor.OK, "right "+strings.Join(tried, ", "), ""
	}
	return r
}

// failingParts runs mpicheck, and after each failure the parts that are left. Threads have a run of their own,
// as Open MPI 4 has no windows with them.
func (t *trial) failingParts(ctx context.Context, argv []string) (failed []string) {
	begins := regexp.MustCompile(`# part (\w+)`)
	for _, parts := range [][]string{{"-threads"}, {"threads"}} {
		for ctx.Err() == nil {
			c := t.start(ctx, syscall.SIGKILL, slices.Concat([]string{t.lam}, argv, []string{"1"}, parts)...)
			err := c.wait()
			if err == nil {
				break
			}
			begun := begins.FindAllStringSubmatch(c.output(), -1)
			if len(begun) == 0 {
				if ctx.Err() == nil {
					failed = append(failed, "the start ("+err.Error()+")")
				}
				return failed
			}
			failed = append(failed, fmt.Sprintf("%s (%s)", begun[len(begun)-1][1], whatFailed(ctx, c)))
			if parts[0] == "threads" {
				break
			}
			for _, m := range begun {
				parts = append(parts, "-"+m[1])
			}
		}
	}
	return failed
}

// whatFailed describes the end of a run of mpicheck in a few words.
func whatFailed(ctx context.Context, c *command) string {
	switch m := regexp.MustCompile(`mpicheck: rank \d+, round \d+: (?:(.*): )?not `).FindStringSubmatch(c.output()); {
	case m != nil && m[1] != "":
		return m[1]
	case m != nil:
		return "a wrong result"
	case ctx.Err() != nil:
		return "not finished in time"
	}
	return c.err.Error()
}
