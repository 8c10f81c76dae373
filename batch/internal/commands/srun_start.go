package commands

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/script"
	"github.com/lampause/lampause/batch/internal/slurmjob"
	"github.com/lampause/lampause/batch/internal/step"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/cli/cmdline"
	"github.com/lampause/lampause/mpi/mpilib"
)

// srunCall is one call of lam srun. Its program is carried in a step of Slurm, which has its own processes and
// its own time after a signal: the end of the script does not kill the program.
type srunCall struct {
	*runner
	command slurmjob.Command
	lam     string
	args    []string
}

// srun chooses how the program is started.
func (r *runner) srun(ctx context.Context, c slurmjob.Command, args []string) error {
	lam, err := os.Executable()
	if err != nil {
		return err
	}
	s := srunCall{r, c, lam, args}
	several, launcher, inSlurm := NewAllocation(r.Invocation).Several(c), mpilib.IsLauncher(c.Program[0]), r.Env.Get("SLURM_JOB_ID") != ""
	hasSpares := slices.ContainsFunc(c.Own, func(word string) bool { return strings.HasPrefix(word, "--lam-spares") })
	switch inside := script.Inside(os.Getenv); {
	case inside && inSlurm && !launcher:
		return script.Execute(slices.Concat([]string{lam, step.Command}, c.Words(nil), []string{"--"}, c.Program))
	case !inside && !several && hasSpares && !system.Continues(r.Env.Get):
		return cmdline.Usage("--lam-spares: the program runs on one node; ask for more with sbatch --nodes")
	case inside || !inSlurm:
		return s.withoutStep(ctx, inside)
	}
	old, err := s.isOldJob(ctx)
	switch {
	case err != nil:
		return err
	case several && (launcher || old):
		return s.byMpirun(ctx)
	case launcher || old:
		return s.asTask(ctx, !launcher)
	}
	return s.byStandIn(ctx)
}

func (s srunCall) withoutStep(ctx context.Context, protected bool) error {
	if err := slurmjob.CheckWithoutStandIn(s.command); err != nil {
		return cmdline.Usage("%v", err)
	}
	if protected {
		return script.Execute(s.command.Program)
	}
	if _, err := exec.LookPath("srun"); err == nil {
		return cmdline.Usage("this is no job of Slurm: submit a script with sbatch, or say \"lam batch\" to run the program here")
	}
	return s.batch(ctx, s.command.Program)
}

func (s srunCall) isOldJob(ctx context.Context) (bool, error) {
	if !system.Continues(s.Env.Get) {
		return false, nil
	}
	system, _ := slurm.Detect(s.Env.Get)
	dir, err := s.directory(system, ".")
	if err != nil {
		return false, err
	}
	return ledger.BegunByOldRelease(ctx, system, dir)
}

// asTask has Slurm start the program under lam batch, on this node.
func (s srunCall) asTask(ctx context.Context, old bool) error {
	program := s.command.Program
	if slices.Contains(program, ":") {
		return cmdline.Usage(`Slurm takes ":" for a heterogeneous step, which is not supported: put the command into a script, or use --multi-prog`)
	}
	srun, err := NewAllocation(s.Invocation).Step(s.command)
	if old {
		srun, program, err = NewAllocation(s.Invocation).OldStep(ctx, s.command)
	}
	if err != nil {
		return cmdline.Usage("%v", err)
	}
	return s.throughStep(ctx, func(offer string) []string {
		return slices.Concat(srun, []string{s.lam, "batch", "--lam-stdio", offer}, s.scriptSettings(), s.command.Own, []string{"--"}, program)
	})
}

// byStandIn protects the srun stand-in with its tasks, on one node or on several.
func (s srunCall) byStandIn(ctx context.Context) error {
	if dir := s.command.Dir(); dir != "" {
		s.opts.scope.Dirs = append(s.opts.scope.Dirs, dir)
	}
	tasks, err := NewAllocation(s.Invocation).Tasks(ctx, s.command, s.opts.spares, s.opts.mpirunFlags(), s.opts.stdio != "")
	if err != nil {
		return cmdline.Usage("%v", err)
	}
	if tasks.Cluster != nil {
		if err := s.configure(tasks.Cluster.Engine); err != nil {
			return err
		}
	}
	switch s.launch = tasks.Launch; {
	case s.opts.stdio == "" && tasks.Single(ctx):
		return s.asTask(ctx, false)
	case s.opts.stdio == "":
		return s.again(ctx, tasks.Step(ctx, s.opts.quiet))
	case tasks.Cluster != nil:
		return s.batchOn(ctx, tasks.Cluster.Engine, s.command.Program)
	}
	return s.batch(ctx, s.command.Program)
}

// byMpirun runs the program as mpirun does, on a cluster that lasts as long as one run of it.
func (s srunCall) byMpirun(ctx context.Context) error {
	cluster, err := NewAllocation(s.Invocation).Cluster(ctx, s.command, s.opts.spares, s.opts.mpirunFlags())
	if err != nil {
		return cmdline.Usage("%v", err)
	}
	if err := s.configure(cluster.Engine); err != nil {
		return err
	}
	if s.opts.stdio != "" {
		return s.batchOn(ctx, cluster.Engine, s.command.Program)
	}
	srun, err := cluster.Step(ctx, s.command, s.opts.quiet)
	if err != nil {
		return cmdline.Usage("%v", err)
	}
	return s.again(ctx, srun)
}

// again repeats this call in a step, where it has opts.stdio.
func (s srunCall) again(ctx context.Context, srun []string) error {
	return s.throughStep(ctx, func(offer string) []string {
		return slices.Concat(srun, []string{s.lam, "srun", "--lam-stdio=" + offer}, s.args)
	})
}
