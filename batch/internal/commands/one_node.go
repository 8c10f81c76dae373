package commands

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
)

// oneNode is how a program that runs only here sees its job.
type oneNode struct {
	view      *system.View // nil unless the job is of a scheduler
	variables []string     // for MPI launchers
}

// environ returns the program's variables.
func (fit oneNode) environ() []string {
	if fit.variables == nil {
		return os.Environ()
	}
	own := func(name string) bool { // through FLUX_URI, tasks would start outside of the checkpoint
		return name != "FLUX_URI" && !slices.ContainsFunc(fit.variables, func(v string) bool { return strings.HasPrefix(v, name+"=") })
	}
	return append(system.FilterEnv(os.Environ(), own), fit.variables...)
}

// fitOneNode gives a program all slots of its job on this node, and tells the user if the job has other nodes. Where
// lam does not know how the batch system starts tasks, it refuses a program that may do so.
func (r *runner) fitOneNode(ctx context.Context, sys system.System, dir string, argv []string) (fit oneNode, _ error) {
	if _, inSlurm := sys.(*slurm.Job); inSlurm || r.cluster != nil {
		return fit, nil
	}
	size, advice := system.SizeOf(ctx, r.Env.Get), "request one node"
	obstacle := errors.New("lam cannot start tasks through this batch system")
	if run, ok := sys.(system.Run); ok {
		hosts, err := run.Hosts(ctx)
		if err != nil || len(hosts) == 0 { // then nothing says that there are others
			hosts = []system.Host{{Name: host.Name(), Slots: 1}}
		}
		size = system.Size{Nodes: len(hosts), Slots: len(system.SlotsOf(hosts))}
		fit.view = new(run.View([]system.Host{{Name: hosts[0].Name, Slots: size.Slots}}))
		if r.script == nil { // it has no stand-ins, so the batch system's own commands have to work
			fit.view.Unset = nil
		}
		if size.Nodes > 1 {
			if _, obstacle = run.Launch(ctx, hosts); obstacle == nil {
				advice = "submit its script with lam " + run.Scheduler().Traits().Submit + " to use all nodes"
			}
		}
	}
	nodes := max(size.Nodes, system.RulesOf(sys).Nodes)
	if nodes == 1 {
		return fit, nil
	}
	slots := strconv.Itoa(size.Slots)
	fit.variables = []string{
		"OMPI_MCA_orte_set_default_slots=" + slots, "OMPI_MCA_rmaps_base_oversubscribe=1",
		"PRTE_MCA_prte_set_default_slots=" + slots, "PRTE_MCA_rmaps_default_mapping_policy=:oversubscribe",
	}
	if obstacle != nil && size.Nodes > 1 && !r.opts.oneNode && (r.script != nil || startsTasks(argv[0])) {
		if stored, err := ledger.HasStored(ctx, sys, dir, argv); !stored && err == nil {
			return fit, cmdline.WithExit(job.ExitConfig, fmt.Errorf("this job has %d nodes, of which only one can be protected (%w), so nothing was started: "+
				"request one node, or pass --lam-one-node to run all ranks on %s", nodes, obstacle, host.Name()))
		}
	}
	if !r.opts.oneNode {
		r.Note("this job has %d nodes, but only processes on %s are protected, and mpiexec puts all ranks there: %s", nodes, host.Name(), advice)
	}
	return fit, nil
}

// startsTasks reports whether a program is an MPI launcher, a script or a shell.
func startsTasks(program string) bool {
	path, _ := exec.LookPath(program) // then it does not start
	shells, _ := os.ReadFile("/etc/shells")
	isShell := slices.ContainsFunc(strings.Fields(string(shells)), func(shell string) bool { return host.Resolved(shell) == host.Resolved(path) })
	return mpilib.IsLauncher(program) || script.IsText(path) || isShell
}
