package node

import (
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/step/bind"
	"github.com/lampause/lampause/internal/kernel/cpus"
	"github.com/lampause/lampause/internal/kernel/limits"
	"github.com/lampause/lampause/job"
)

// setup is what a task's process does to itself before it becomes the program. Go cannot run code between
// fork and exec, so the process starts as lam, and reads this from a pipe.
type setup struct {
	Version      int
	Task         Task
	StepEnv      map[string]string
	Dir, Prolog  string
	Limits       job.Limits
	CPUs         cpus.Set
	BindingLabel string // if set, the binding is reported
}

// fork starts the task, with files as its descriptors from 0 on.
func (s *setup) fork(files []*os.File) (pid int, err error) {
	s.Version = Version
	self, err := program(true)
	if err != nil {
		return 0, err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return 0, err
	}
	defer w.Close()
	attr := &syscall.ProcAttr{Env: helperEnv(nil), Sys: &syscall.SysProcAttr{Setpgid: true, Pdeathsig: unix.SIGKILL}}
	for _, f := range append(slices.Clone(files), r) {
		attr.Files = append(attr.Files, f.Fd())
	}
	pid, err = syscall.ForkExec(self, []string{"lam", "step", TaskFlag, strconv.Itoa(len(files))}, attr)
	r.Close()
	if err != nil {
		return 0, err
	}
	_ = gob.NewEncoder(w).Encode(s) // if the process has died, its status says so
	return pid, nil
}

// BecomeTask reads a task's set-up from a descriptor, and executes its program. If that fails, it returns
// the exit status that the task would have under Slurm.
func BecomeTask(ctx context.Context, descriptor string) int {
	runtime.LockOSThread() // the program inherits this thread's affinity and death signal
	var s setup
	err := s.read(descriptor)
	if err = cmp.Or(err, checkVersion(s.Version)); err != nil {
		fmt.Fprintf(os.Stderr, "slurmstepd: error: %v\n", err)
		return 1
	}
	return s.execute(ctx)
}

// Become makes this process the i-th task of the node, with the streams that it has. It returns as BecomeTask does.
//
// Expected errors: a missing directory; those of Topology.
func (l *Launch) Become(ctx context.Context, i int) (int, error) {
	runtime.LockOSThread()
	sets, err := l.bindings()
	if err := errors.Join(err, os.Chdir(l.Dir)); err != nil {
		return 0, err
	}
	s := l.setup(l.Tasks[i], sets[i])
	return s.execute(ctx), nil
}

func (s *setup) execute(ctx context.Context) int {
	env, err := s.apply(ctx)
	if err != nil {
		fmt.Fprintf(os.Stderr, "slurmstepd: error: %v\n", err)
		if prolog, ok := errors.AsType[*exec.ExitError](err); ok && prolog.Exited() {
			return prolog.ExitCode()
		}
		return 1
	}
	argv, list := s.Task.Argv, Environ(env)
	argv[0] = search(argv[0], s.Dir, filepath.SplitList(env["PATH"])) // execve itself tries the working directory
	s.setLimits()
	errno := unix.EINVAL
	errors.As(syscall.Exec(argv[0], argv, list), &errno)
	fmt.Fprintf(os.Stderr, "slurmstepd: error: execve(): %s: %s\n", argv[0], Capitalized(errno))
	return int(errno)
}

func (s *setup) read(descriptor string) error {
	fd, err := strconv.ParseUint(descriptor, 10, 16)
	if err != nil {
		return err
	}
	from := os.NewFile(uintptr(fd), "task set-up")
	return errors.Join(gob.NewDecoder(from).Decode(s), from.Close(), unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0))
}

func (s *setup) apply(ctx context.Context) (env map[string]string, err error) {
	env = s.StepEnv
	maps.Copy(env, s.Task.Env)
	env["SLURM_TASK_PID"] = strconv.Itoa(os.Getpid())
	s.bind(env)
	if s.Prolog != "" {
		err = s.runProlog(ctx, env)
	}
	return env, err
}

// bind leaves the task unbound if a restart has just taken its CPUs away.
func (s *setup) bind(env map[string]string) {
	if len(s.CPUs) == 0 {
		return
	}
	var mask unix.CPUSet
	for _, id := range s.CPUs {
		mask.Set(id)
	}
	outcome := " set"
	if unix.SchedSetaffinity(0, &mask) != nil {
		outcome = " set FAILED"
	} else if s.BindingLabel == "NONE" {
		outcome = ""
	}
	if s.BindingLabel != "" {
		fmt.Fprintf(os.Stderr, "cpu-bind=%s - %s, task %2d %2s [%d]: mask 0x%x%s\n",
			s.BindingLabel, env["SLURMD_NODENAME"], s.Task.Rank, env["SLURM_LOCALID"], os.Getpid(), bind.Mask(s.CPUs), outcome)
	}
}

// setLimits takes over srun's soft limits, as far as the node's hard limits allow.
func (s *setup) setLimits() {
	for resource, want := range limits.Numbered(s.Limits) {
		var have syscall.Rlimit
		if syscall.Getrlimit(resource, &have) == nil {
			have.Cur = min(want.Cur, have.Max)
			_ = syscall.Setrlimit(resource, &have) // a soft limit below the hard one is always allowed
		}
	}
}

// runProlog runs the task prolog, and follows the lines that it prints.
func (s *setup) runProlog(ctx context.Context, env map[string]string) error {
	env["SLURM_SCRIPT_CONTEXT"] = "prolog_task"
	cmd := exec.CommandContext(ctx, FindProgram(s.Prolog, s.Dir, env["PATH"]))
	cmd.Env = Environ(env)
	out, err := cmd.Output()
	for line := range strings.Lines(string(out)) {
		switch verb, rest, _ := strings.Cut(strings.TrimLeft(strings.TrimSuffix(line, "\n"), " \t"), " "); verb {
		case "export":
			if name, value, ok := strings.Cut(rest, "="); ok {
				env[strings.TrimSpace(name)] = value
			}
		case "unset":
			delete(env, strings.TrimSpace(rest))
		case "print":
			fmt.Fprintln(os.Stdout, strings.TrimLeft(rest, " \t"))
		}
	}
	if err != nil {
		return fmt.Errorf("task prolog %s failed: %w", s.Prolog, err)
	}
	return nil
}

// FindProgram resolves a program's name as srun does: in path, then in the working directory dir.
// It returns the name itself if there is no such program.
func FindProgram(name, dir, path string) string {
	return search(name, dir, append(filepath.SplitList(path), dir))
}

func search(name, dir string, path []string) string {
	if filepath.IsAbs(name) {
		return name
	}
	if strings.HasPrefix(name, ".") {
		return dir + "/" + name
	}
	for _, d := range path {
		if !filepath.IsAbs(d) {
			d = filepath.Join(dir, d)
		}
		if _, err := exec.LookPath(d + "/" + name); err == nil {
			return d + "/" + name
		}
	}
	return name
}

// Environ lists variables as NAME=VALUE, sorted.
func Environ(env map[string]string) (list []string) {
	for _, name := range slices.Sorted(maps.Keys(env)) {
		list = append(list, name+"="+env[name])
	}
	return list
}

// Capitalized writes an errno or a signal as the C library does.
func Capitalized(v any) string {
	text := fmt.Sprint(v)
	return strings.ToUpper(text[:1]) + text[1:]
}
