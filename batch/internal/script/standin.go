package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/lampause/lampause/batch/internal/step"
	"github.com/lampause/lampause/batch/internal/step/options"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/batch/internal/system/known"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/mask"
	"github.com/lampause/lampause/mpi/remote"
)

// StandIn runs in the place of the command argv[0]. srun and sbcast become lam's own, and so does ssh to a node of
// the job. The others are the originals, with the environment of an unprotected script, as new jobs inherit it.
//
// Under another batch system, its commands start their tasks inside the job, or run outside of it.
//
// Expected errors: *exec.ExitError or *apierror.Exit, of the original.
func StandIn(ctx context.Context, lam string, argv []string) error {
	path, err := filepath.Abs(argv[0])
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return err
	}
	name := filepath.Base(path)
	for _, own := range step.Names() {
		if strings.HasPrefix(name, own) {
			announceStep(os.Getenv(dirVariable))
			return fmt.Errorf("run %s: %w", lam, syscall.Exec(lam, append([]string{own}, argv[1:]...), os.Environ()))
		}
	}
	dir := os.Getenv(dirVariable)
	if dir == "" {
		text, err := statefile.Read(path, statefile.Small)
		if err != nil {
			return err
		}
		_, dir, _ = strings.Cut(string(text), "\n")
	}
	dir = mask.Reach(dir)
	plain, err := plainEnv(dir)
	if err != nil {
		return err
	}
	env := parseEnv(os.Environ())
	job := env.atStart(plain, dir)
	if kind, err := statefile.Read(filepath.Join(dir, systemName), statefile.Small); err == nil && !strings.HasPrefix(name, "ssh") {
		scheduler, _ := known.ByKind(system.Kind(kind)).(system.Detector)
		return standInFor(ctx, scheduler, dir, argv, &taskStarter{plain: plain, start: job, own: env})
	}
	if strings.HasPrefix(name, "ssh") && remote.Serves(ctx, argv[1:], func(key string) string { return job[key] }) {
		return fmt.Errorf("run %s: %w", lam, syscall.Exec(lam, append([]string{"ssh"}, argv[1:]...), job.list()))
	}
	env.revert(plain)
	cmd := exec.CommandContext(context.WithoutCancel(ctx), originalOf(dir, path), argv[1:]...)
	cmd.Args[0], cmd.Env, cmd.Stdin, cmd.Stderr = name, env.list(), os.Stdin, os.Stderr
	switch words := operands(argv[1:]); {
	case strings.HasPrefix(name, "scancel"):
		return scancel(ctx, cmd, job)
	case strings.HasPrefix(name, "squeue"):
		return squeue(ctx, cmd, job, dir)
	case !strings.HasPrefix(name, "scontrol") || len(words) < 2:
	case strings.HasPrefix(words[0], "requeue") && slices.ContainsFunc(words[1:], plain.isOwnJob):
		return requeue(cmd, dir)
	case words[0] == "show" && strings.HasPrefix(words[1], "job"):
		return showJob(cmd, dir)
	}
	return become(cmd)
}

// standInFor is StandIn for a command of a scheduler. Its links count, as several names share one program.
func standInFor(ctx context.Context, scheduler system.Detector, dir string, argv []string, t *taskStarter) (err error) {
	if t.slots, err = system.StoredSlots(dir); err != nil || scheduler == nil || len(t.slots) == 0 {
		return fmt.Errorf("the job's hosts in %s cannot be read: %w", dir, cmp.Or(err, io.ErrUnexpectedEOF))
	}
	var tasks *system.Tasks
	switch name := filepath.Base(argv[0]); {
	case name == launcherShellName:
		tasks, err = planLauncherShell(argv[1:])
	case slices.Contains(scheduler.Traits().Starters, name):
		tasks, err = scheduler.PlanTasks(append([]string{name}, argv[1:]...), system.TaskContext{Slots: t.slots, Getenv: func(key string) string { return t.start[key] }})
	}
	switch {
	case err != nil:
		return usageError(err)
	case tasks != nil:
		return t.run(ctx, tasks)
	}
	t.own.revert(t.plain)
	if argv[0], err = filepath.Abs(argv[0]); err != nil {
		return err
	}
	return callClient(ctx, scheduler, dir, argv, t.own)
}

// become replaces this process by cmd.
func become(cmd *exec.Cmd) error {
	return fmt.Errorf("run %s: %w", cmd.Path, syscall.Exec(cmd.Path, cmd.Args, cmd.Env))
}

// atStart returns the environment that Start gave the script in dir, as far as v still tells.
func (v variables) atStart(plain variables, dir string) variables {
	start := maps.Clone(plain)
	changes, _ := url.ParseQuery(v[changeVariable]) // what can be read still counts
	for key := range changes {
		if start[key] = changes.Get(key); start[key] == "" {
			delete(start, key)
		}
	}
	start[insideVariable], start[dirVariable], start[changeVariable] = "1", cmp.Or(v[dirVariable], dir), v[changeVariable]
	return start
}

// getopt reads a command line whose options may also follow its operands. known is a list of options.Syntax.
func getopt(args []string, known string) (given []options.Given, operands []string, err error) {
	var syntax []options.Syntax
	for word := range strings.FieldsSeq(known) {
		syntax = append(syntax, options.Syntax(word))
	}
	for {
		more, rest, err := options.Getopt(args, syntax)
		if given = append(given, more...); err != nil || len(rest) == 0 {
			return given, operands, err
		}
		operands, args = append(operands, rest[0]), rest[1:]
	}
}

// operands returns the words of scontrol's command in lower case, with lists split.
func operands(args []string) (words []string) {
	for _, arg := range args {
		if !strings.HasPrefix(arg, "-") {
			words = append(words, strings.FieldsFunc(strings.ToLower(arg), func(r rune) bool { return r == ',' || r == '=' })...)
		}
	}
	return words
}

func (v variables) isOwnJob(id string) bool {
	return id == v["SLURM_JOB_ID"] || id == v["SLURM_ARRAY_JOB_ID"] || id == v["SLURM_ARRAY_JOB_ID"]+"_"+v["SLURM_ARRAY_TASK_ID"]
}

// ownStep returns N for JOB.N of this job. To Slurm, that is one of the steps that carry the script.
func (v variables) ownStep(id string) (int, bool) {
	job, number, _ := strings.Cut(id, ".")
	n, err := strconv.Atoi(number)
	return n, err == nil && job != "" && v.isOwnJob(job)
}

// requeue runs the scontrol by which a script requeues its own job. Such a script expects to start from its
// first line. That is recorded first, as Slurm may end the run before scontrol returns.
func requeue(cmd *exec.Cmd, dir string) error {
	marker := filepath.Join(dir, requeuedName)
	_, absent := os.Stat(marker)
	if err := store(marker, ""); err != nil {
		return err
	}
	cmd.Stdout = os.Stdout
	err := cmd.Run()
	if killed := cmd.ProcessState != nil && !cmd.ProcessState.Exited(); err != nil && !killed && absent != nil {
		return errors.Join(err, os.Remove(marker))
	}
	return err
}

// showJob runs a command such as "scontrol show job" with the path of the user's script as the job's Command.
// Scripts find their own directory that way.
func showJob(cmd *exec.Cmd, dir string) error {
	text, err := outputWithPath(cmd, dir)
	_, werr := io.WriteString(os.Stdout, text)
	return cmp.Or(err, werr)
}

// outputWithPath returns the output of cmd, with the user's script in the place of the copy that sbatch has read.
func outputWithPath(cmd *exec.Cmd, dir string) (string, error) {
	paths, err := os.ReadFile(filepath.Join(dir, pathsName))
	if err != nil {
		return "", err
	}
	out, err := cmd.Output()
	text := string(out)
	if submitted, path, _ := strings.Cut(string(paths), "\x00"); submitted != "" {
		text = strings.ReplaceAll(text, submitted, cmp.Or(path, "(null)"))
	}
	return text, err
}
