package mpirun

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/api/private"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/mpilib/mpich"
)

const noCluster = "network namespaces are forbidden here, so the job has no cluster"

// needsNoCluster reports whether a job can run under lam batch: it stays on this machine.
func (p Process) needsNoCluster(ctx context.Context, o options) bool {
	ctx, cancel := context.WithTimeout(ctx, private.LookupLimit)
	defer cancel()
	hostname, _ := os.Hostname() // else no name is this machine's
	elsewhere := func(e hostfile.Entry) bool { return !private.IsHere(ctx, hostname, e.Host) }
	return p.Become != nil && !slices.ContainsFunc(o.hosts, elsewhere)
}

// toBatch replaces this process by lam batch, which runs the same command line with the MPI's own launcher: see
// becomeLauncher. Without checkpoints that launcher is started at once. It returns only an error.
func (p Process) toBatch(ctx context.Context, o options, spec *job.Spec, args []string) error {
	if o.fabric != "" || o.output == job.OutputCommitted || o.crashRetries > 0 || ckptSignal(spec.CkptSignal) != nil || spec.Launcher == job.LauncherNone {
		return fail(job.ExitPermission, "%s, which --fabric, --output committed, --crash-retries, --ckpt-signal and --launcher none need: "+
			"leave them out, or see lam doctor", noCluster)
	}
	if err := p.checkLauncher(ctx, spec, args); err != nil {
		return err
	}
	if p.nohup {
		signal.Ignore(syscall.SIGHUP)
	}
	if o.ckpt == 0 {
		return p.becomeLauncher(ctx, args)
	}
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	line, self := append([]string{"batch"}, o.batchFlags()...), []string{"--", exe}
	if exe == p.lam {
		self = append(self, "run")
	}
	inJob := p.inBatchJob()
	if !inJob { // signals are for the ranks, and a later mpirun is another job, whose input may differ
		line = append(line, "--signal=XCPU", "--lam-name=mpirun-"+strings.ToLower(rand.Text()[:8]))
	}
	line = slices.Concat(line, self, args)
	notice := noCluster + " and runs under lam batch"
	if !inJob {
		notice += ". After a crash of this machine, resume it with: lam"
		for _, word := range line {
			notice += " " + usertext.ShellWord(word)
		}
	}
	if !o.quiet {
		_, _ = fmt.Fprintf(p.Stderr, "%s: %s\n", p.Name, notice) // nowhere to report it
	}
	return fail(job.ExitConfig, "%w", p.Become(line...))
}

// inBatchJob reports whether lam batch will find a job, whose next run resumes the program.
func (p Process) inBatchJob() bool {
	return job.InBatchJob(func(name string) string { return getenv(p.Environ, name) })
}

// checkLauncher refuses to guess between two MPIs for a program that a script hides. Under the wrong launcher each rank
// would be rank 0 of 1, and end with 0.
func (p Process) checkLauncher(ctx context.Context, spec *job.Spec, args []string) error {
	l, err := p.sortLine(ctx, args)
	if err != nil || l.kind != "" || spec.Processes() == 1 {
		return err
	}
	_, noHydra := mpich.Launcher(ctx)
	if _, noOpenMPI := mpilib.Launcher("", ""); noHydra == nil && noOpenMPI == nil {
		return fail(job.ExitUsage, "%s, and needs the launcher of its MPI. Both MPICH's and Open MPI's are in PATH: "+
			"say --launcher hydra or --launcher openmpi", noCluster)
	}
	return nil
}

// batchFlags translates the options that lam batch has, too.
func (o *options) batchFlags() []string {
	flags := []string{"--files=" + o.files}
	for _, dir := range o.filesDirs {
		flags = append(flags, "--files-dir="+dir)
	}
	for _, pattern := range o.filesExempt {
		flags = append(flags, "--files-exempt="+pattern)
	}
	if o.asideLimit > 0 {
		flags = append(flags, "--files-aside-limit="+strconv.FormatInt(o.asideLimit, 10))
	}
	if !o.ckptAuto {
		flags = append(flags, "--lam-interval="+o.ckpt.String())
	}
	if o.preflight {
		flags = append(flags, "--preflight")
	}
	if o.quiet {
		flags = append(flags, "--lam-quiet")
	}
	return flags
}
