package slurmjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/nodes"
	"github.com/lampause/lampause/batch/internal/step"
	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/batch/internal/step/mpi"
	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/step/site"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/rankenv"
)

// Groups of srun's options.
const (
	nodeChoices = "nodelist nodefile exclude relative "
	// standInOnly would act on lam instead of the program if Slurm got them.
	standInOnly = nodeChoices + "multi-prog input output error label bcast pty jobid "
	// perTask make no sense for a step whose one task holds all the others.
	perTask = "mem-bind mem_bind ntasks-per-socket gpus-per-task ntasks-per-gpu gpu-bind "
	// reserving decide what a step of Slurm holds, and how it is listed.
	reserving = "mem mem-per-cpu overlap immediate job-name quiet "
	// essential decide what runs. container-image is of the plugin Pyxis.
	essential = "container container-image test-only het-group pack-group "
)

func among(names string) func(string) bool {
	return func(name string) bool { return slices.Contains(strings.Fields(names), name) }
}

// CheckWithoutStandIn refuses the options that only the srun stand-in can follow.
func CheckWithoutStandIn(c Command) error {
	if words := c.Words(among(standInOnly)); words != nil {
		return fmt.Errorf("option %s cannot be followed with a launcher such as mpirun, outside of Slurm, or in a job that an older release has begun", words[0])
	}
	return nil
}

// Tasks is a call of lam srun whose tasks the srun stand-in places and sets up. It is worked out twice: in the
// script, and again in the step of Slurm that carries the program.
type Tasks struct {
	Cluster *OnNodes // nil on the script's node

	a       *Allocation
	command Command
	lam     string
	site    string   // NAME=VALUE
	args    []string // of the stand-in
	job     *step.Job
	options *options.Options
	layout  layout.Layout // nil if it does not fit in this run
	asRanks bool          // pods start the tasks
}

// ranksVariable tells the step of Slurm that Tasks.asRanks was set in the script.
const ranksVariable = "LAM_SRUN_RANKS"

// Tasks plans a call. inStep says that this is the second time; flags are passed to mpirun.
//
// Expected errors: one for users, when an option cannot be followed or the tasks do not fit.
func (a *Allocation) Tasks(ctx context.Context, c Command, spares int, flags []string, inStep bool) (t *Tasks, err error) {
	t = &Tasks{a: a, command: c, site: site.Name + "=" + os.Getenv(site.Name)}
	if t.lam, err = os.Executable(); err != nil {
		return nil, err
	}
	if !inStep {
		t.site = a.system().SiteVariable(ctx, func(text string) { a.Note("%s", text) })
	}
	if !a.Several(c) {
		t.args = c.Words(func(name string) bool { return !forSlurmOnly(name) })
		if here := a.Env.Get("SLURMD_NODENAME"); here != "" && c.Words(among(nodeChoices)) == nil {
			t.args = append(t.args, "--nodelist="+here)
		}
		return t, t.plan(os.Environ())
	}
	if t.Cluster, err = a.launch(ctx, []string{t.lam}, spares, flags); err != nil {
		return nil, err
	}
	t.site = strings.Replace(t.site, "MpiDefault=none", "", 1) // on several nodes, tasks have always had PMI
	t.args = c.Words(func(name string) bool { return !needless(name) })
	if err := t.plan(t.Cluster.view.environ(os.Environ())); err != nil {
		return nil, err
	}
	t.asRanks = inStep && os.Getenv(ranksVariable) == "true" || !inStep && t.suitsPods(ctx)
	return t, t.fitCluster(ctx, flags)
}

// forSlurmOnly reports whether, on one node, an option is left to the step of Slurm.
func forSlurmOnly(name string) bool {
	return !options.Followed(name) && !among(standInOnly+perTask)(name)
}

// needless reports whether, on several nodes, an option is dropped with a warning. Scripts refuse these, such as
// those for GPUs and of the site's plugins, but lam srun has always accepted them.
func needless(name string) bool {
	return !options.Followed(name) && !options.Ignored(name) && !among(standInOnly+essential)(name)
}

func (t *Tasks) plan(env []string) (err error) {
	if t.job, err = step.ReadJob(append(env, t.site, rankenv.SrunVariable+"=1")); err != nil {
		return err
	}
	t.args = slices.Concat(t.args, []string{"--"}, t.command.Program)
	if t.options, err = options.Parse(t.args, func(name string) string { return t.job.Env[name] }); err != nil {
		return err
	}
	if program := &t.args[len(t.args)-len(t.command.Program)]; t.options.Export != "" && !t.options.MultiProg && !strings.Contains(*program, "/") {
		*program = system.Locate(*program, t.a.Env.Get) // the tasks may have no PATH
	}
	request, err := t.job.Request(t.options)
	if err == nil {
		t.layout = request.Place(nil)
	} else if system.Continues(t.a.Env.Get) { // a stored program keeps its tasks, also on fewer nodes
		err = nil
	}
	return errors.Join(err, mpi.CheckType(t.options.MPI))
}

// Single reports whether the program can be the task of Slurm's step itself; see Allocation.Step.
func (t *Tasks) Single(ctx context.Context) bool {
	if t.Cluster != nil || t.layout.Tasks() != 1 || t.options.MPI != "" || t.command.Words(among(standInOnly)) != nil {
		return false
	}
	hidden := mpi.IsContainer(t.command.Program[0]) && t.job.Site.Has("MpiDefault", "pmix")
	return !hidden && !t.library(ctx).NeedsPMIx()
}

func (t *Tasks) library(ctx context.Context) mpi.Library {
	return mpi.Detect(ctx, [][]string{t.command.Program}, cmp.Or(t.command.Dir(), t.job.Dir), os.Environ())
}

// suitsPods reports whether pods can start the tasks as their ranks, and so roll them back when one is killed.
// They place ranks in blocks, speak PMI-1, and give input to one rank only.
func (t *Tasks) suitsPods(ctx context.Context) bool {
	o := t.options
	if slices.ContainsFunc(strings.Fields(standInOnly+"prolog epilog task-epilog time wait"), o.IsSet) {
		return false
	}
	return o.MPI != "none" && cmp.Or(o.Distribution.Nodes, options.Block) == options.Block && nodes.PathOf(os.Stdin) == os.DevNull &&
		t.library(ctx).Protocol == mpi.PMI1
}

// fitCluster makes spares of the nodes behind the last task, and gives the others their numbers of tasks.
func (t *Tasks) fitCluster(ctx context.Context, flags []string) (err error) {
	names, slots := t.Cluster.view.nodes, t.Cluster.view.tasks
	if t.layout != nil {
		slots = nil
	}
	for _, share := range t.layout {
		at := slices.Index(names, share.Node.Name)
		slots = append(slots, make([]int, max(at+1-len(slots), 0))...)
		slots[at] = len(share.Ranks)
	}
	if len(slots) < len(names) {
		all, _ := strconv.Atoi(t.a.Env.Get("SLURM_JOB_NUM_NODES")) // Several has read it
		if t.Cluster, err = t.a.launch(ctx, []string{t.lam}, all-len(slots), flags); err != nil {
			return err
		}
	}
	n := t.Cluster
	n.view.whole, n.view.tasks = true, slots   // Launch gives the tasks their variables
	if n.view.totalTasks() != n.placed.ranks { // the call has a size of its own
		n.placed.ranks, n.placed.moved = n.view.totalTasks(), 0
	}
	for i := range n.placed.hosts {
		if n.placed.hosts[i].Slots = slices.Max(slots); i < len(slots) {
			n.placed.hosts[i].Slots = max(slots[i], 1)
		}
	}
	t.asRanks = t.asRanks && !slices.Contains(slots, 0)
	if t.asRanks {
		n.Args = slices.Concat(flags, t.a.NoSpare(), []string{"--launcher", "pmi", "--"})
	}
	n.Name = filepath.Base(t.command.Program[0])
	n.adoptPlacement(ctx)
	return nil
}

// Step returns the command line that runs its arguments as a step on this node, with the script's variables.
// On one node that step holds the tasks' CPUs and memory.
func (t *Tasks) Step(ctx context.Context, quiet bool) []string {
	inputs := append(options.Variables(), "SLURM_CPU_BIND_LIST", "SLURM_CPU_BIND_TYPE", "SLURM_CPU_BIND_VERBOSE")
	restore := slices.Concat(without(inputs), ofScript(os.Environ()), []string{t.site, ranksVariable + "=" + strconv.FormatBool(t.asRanks)})
	for _, name := range inputs {
		if value, ok := os.LookupEnv(name); ok && !strings.HasPrefix(name, "SLURM_") {
			restore = append(restore, name+"="+value)
		}
	}
	clean := without(slices.DeleteFunc(inputs, among("SLURM_MEM_PER_NODE SLURM_MEM_PER_CPU SLURM_OVERLAP")))
	if t.Cluster != nil {
		t.warn()
		t.Cluster.Announce(ctx, quiet, false)
		return slices.Concat(clean, t.Cluster.On.Launcher, []string{t.a.Env.Get("SLURMD_NODENAME")}, restore)
	}
	cpus := ""
	if t.layout != nil && t.options.Exact {
		cpus = strconv.Itoa(len(t.layout[0].CPUs))
	}
	words := t.command.Words(func(name string) bool { return forSlurmOnly(name) || among(reserving)(name) })
	words = slices.Concat(words, oneTask(cpus), []string{"--nodes=1", "--mpi=none", "--export=ALL"})
	return slices.Concat(clean, t.a.srunHere(t.command, words), restore)
}

// warn names the options without effect that no stand-in will name.
func (t *Tasks) warn() {
	for _, word := range t.command.Words(needless) {
		t.a.Note("on several nodes %s has no effect", word)
	}
	if t.asRanks {
		for _, text := range t.options.Warnings {
			t.a.Note("%s", text)
		}
	}
}

// Launch is a carry.Launch that puts the stand-in in front of the program.
func (t *Tasks) Launch(p job.Program, call int) job.Program {
	id := strconv.Itoa(call)
	if t.a.Env.Get("SLURM_JOB_NUM_NODES") == "1" { // in larger jobs, clusters use up Slurm's numbers
		id = cmp.Or(t.a.Env.Get("SLURM_STEP_ID"), id)
	}
	p.Argv = []string{t.lam, step.Command}
	if t.asRanks {
		p.Argv = append(p.Argv, step.RankFlag)
	}
	isSlurms := func(entry string) bool { return strings.HasPrefix(entry, "SLURM_") }
	p.Argv, p.Env = append(p.Argv, t.args...), slices.Concat(
		slices.DeleteFunc(slices.Clone(p.Env), isSlurms),
		slices.DeleteFunc(node.Environ(t.job.Env), func(entry string) bool { return !isSlurms(entry) }),
		[]string{step.IDVariable + "=" + id, rankenv.SrunVariable + "=1"})
	return p
}
