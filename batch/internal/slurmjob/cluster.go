package slurmjob

import (
	"context"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
)

// Cluster places the ranks of c on the nodes that are alive. options are passed to mpirun.
//
// Expected errors: one for users, when the ranks do not fit or this host is not in the job.
func (a *Allocation) Cluster(ctx context.Context, c Command, spares int, options []string) (*OnNodes, error) {
	living, err := a.system().Nodes(ctx)
	if err != nil {
		living = "" // a busy Slurm: the nodes themselves will tell
	}
	placed, err := spreadOver(c, spares, living, a.Env.Get)
	if err != nil {
		return nil, err
	}
	if a.Env.Get("SLURMD_NODENAME") == "" {
		return nil, errors.New("this is no node of the job: run the script with sbatch, or the command with srun --overlap --nodes=1 --ntasks=1 --pty")
	}
	n := &OnNodes{Engine: &nodes.Engine{Caller: a.Caller, Args: slices.Concat(options, a.command(c, placed))}, a: a, placed: placed}
	n.Allocation, n.Extras = allocated{a.system(), n}, allocated{a.system(), n}
	n.adoptPlacement(ctx)
	return n, nil
}

// OnNodes is an engine whose ranks are placed as srun would.
type OnNodes struct {
	*nodes.Engine
	a      *Allocation
	placed spread
	view   *view // nil unless the program starts its tasks itself
}

// adoptPlacement gives the engine the hosts of placed and view.
func (n *OnNodes) adoptPlacement(ctx context.Context) {
	n.Ranks, n.Pods = n.placed.ranks, nil
	var all []system.Host
	for _, h := range n.placed.hosts {
		all = append(all, system.Host{Name: h.Host, Slots: h.Slots})
	}
	if n.view != nil {
		n.Pods, n.Hostnames = all[:len(n.view.nodes)], n.view.nodes
	}
	launch, _ := n.Allocation.Launch(ctx, all) // it only puts words together
	n.SetHosts(n.Env.Get("SLURM_JOB_ID"), all, n.placed.spares, launch)
}

// Step returns the command line that runs its arguments as a step on this node, with the Slurm variables
// of the script. It calls Announce.
//
// Expected errors: one for users, when an option of c cannot be honoured.
func (n *OnNodes) Step(ctx context.Context, c Command, quiet bool) ([]string, error) {
	if err := n.a.heeded(c); err != nil {
		return nil, err
	}
	n.Announce(ctx, quiet, false)
	return slices.Concat(n.On.Launcher, []string{n.a.Env.Get("SLURMD_NODENAME"), "env"}, ofScript(os.Environ())), nil
}

// Announce warns of risks in the job's settings, and prints the placement unless quiet. noKill says that the job
// has --no-kill if it needs that.
func (n *OnNodes) Announce(ctx context.Context, quiet, noKill bool) {
	if !quiet {
		n.a.Note("%s", n.placed)
	}
	if len(n.placed.hosts) > 2 && !noKill && n.a.system().EndsWithNode(ctx) {
		n.a.Note("unless it was submitted with --no-kill, Slurm ends the job when a node dies: add the line #SBATCH --no-kill")
	}
}

// ofScript returns the variables that Slurm sets for a job's script. In a step they have other
// values.
func ofScript(environ []string) (all []string) {
	for _, v := range environ {
		if strings.HasPrefix(v, "SLURM_") && !strings.HasPrefix(v, "SLURM_JWT=") { // that is a secret
			all = append(all, v)
		}
	}
	return all
}

// heeded refuses srun options that cannot safely be ignored, and names others that have no effect.
//
// Expected errors: one for users.
func (a *Allocation) heeded(c Command) error {
	var idle []string
	for _, g := range c.Options {
		switch g.Name {
		case "ntasks", "cpus-per-task", "nodes", "ntasks-per-node", "tasks-per-node":
			continue
		case "chdir":
			return errors.New("srun option --chdir: on several nodes, write \"cd DIR\" before lam srun")
		case "export":
			return errors.New("srun option --export: on several nodes, write \"VAR=VALUE lam srun\"")
		case "overcommit":
			return errors.New("srun option --overcommit: on several nodes, ranks that wait for each other need a core each")
		}
		idle = append(idle, "--"+g.Name)
	}
	if len(idle) > 0 {
		a.Note("on several nodes %s has no effect", strings.Join(idle, ", "))
	}
	return CheckWithoutStandIn(c)
}

// command returns the arguments of mpirun for what srun was to run.
func (a *Allocation) command(c Command, s spread) []string {
	args := a.NoSpare()
	if mpilib.IsLauncher(c.Program[0]) {
		return append(args, c.Program[1:]...)
	}
	return append(append(args, "-n", strconv.Itoa(s.ranks)), c.Program...)
}

// ownStepsMax is the number of nodes up to which each has a step of its own. A step takes two requests of the 30
// that Slurm's rate limit allows at once, and four ports. But one step for all, if it loses a node, keeps the job
// in the state COMPLETING for a minute.
const ownStepsMax = 4

// usesSiteFabric reports whether mpirun will have --fabric ofi with these options. Slingshot connects only the nodes of one step.
func (a *Allocation) usesSiteFabric(options []string) bool {
	fabric := a.Env.Get("LAM_FABRIC")
	for i, option := range options {
		if value, ok := strings.CutPrefix(option, "--fabric="); ok {
			fabric = value
		} else if option == "--fabric" && i+1 < len(options) {
			fabric = options[i+1]
		}
	}
	return fabric == job.FabricOFI
}

// oneStep returns hosts.Options.LaunchAll. options are those of mpirun.
func (a *Allocation) oneStep(hosts []system.Host, options []string) []string {
	if len(hosts) <= ownStepsMax && !a.usesSiteFabric(options) {
		return nil
	}
	var names []string
	for _, h := range hosts {
		names = append(names, h.Name)
	}
	// srun must be done with the streams of every other node, or the loss of that ends the step. slurmstepd holds a
	// task's standard error open, and with --error=none srun still reads it: so only the task on this node has one.
	here := max(slices.Index(names, a.Env.Get("SLURMD_NODENAME")), 0)
	srun := a.stepOn(len(names), "--input=none", "--output=all", "--error="+strconv.Itoa(here), "--nodelist="+layout.Hostlist(names))
	// A site may have a step killed on all nodes when one runs out of memory. Slurm before 24.11 would refuse the option.
	return append([]string{envProgram, "SLURM_OOM_KILL_STEP=0"}, srun...)
}

// stepOn returns the srun of a step with one task on each of some nodes. A step has all that the job has on its
// hosts, unless it asks for less, as by exactVariables.
func (a *Allocation) stepOn(count int, more ...string) []string {
	n := strconv.Itoa(count)
	return slices.Concat(without(exactVariables()), a.unexported(), []string{
		"srun", "--overlap", "--nodes=" + n, "--ntasks=" + n, "--mem=0",
		"--no-kill", "--kill-on-bad-exit=0", "--wait=0", "--cpu-bind=none", "--mpi=none", "--export=ALL",
	}, more)
}

// unexported returns the variables by which the submitter found Slurm, as far as the job lacks them (--export).
func (a *Allocation) unexported() (all []string) {
	for _, key := range slurm.ScriptVariables() {
		if value := a.Env.Get(key); value != "" && value != os.Getenv(key) {
			all = append(all, key+"="+value)
		}
	}
	return all
}
