package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/mpi/remote"
)

// taskStarter starts tasks inside the job, in the place of a scheduler's command such as pbsdsh.
type taskStarter struct {
	slots []string
	plain variables // that the batch system gave the script
	start variables // with which the script began
	own   variables
}

// useLauncherShell has MPI launchers reach the job's other hosts through the stand-in in dir. That passes on their
// variables, as the batch system would and ssh does not.
func (v variables) useLauncherShell(dir string) {
	if slots, _ := system.StoredSlots(dir); len(system.HostsOf(slots)) > 1 { // Slurm stores none
		rankenv.ReplaceAgent(v, filepath.Join(dir, launcherShellName))
	}
}

// planLauncherShell reads the arguments of that stand-in, which are those of ssh.
func planLauncherShell(args []string) (*system.Tasks, error) {
	r, err := remote.ParseArgs(args)
	task := system.Task{Host: r.Host, Argv: []string{cmp.Or(os.Getenv("SHELL"), "/bin/sh"), "-c", r.Command}}
	return &system.Tasks{Each: []system.Task{task}, Inherits: true, Input: !r.NoInput}, err
}

// run returns when all tasks have ended.
//
// Expected errors: *apierror.Exit with the first status that is not 0; one if a host is not of the job.
func (t *taskStarter) run(ctx context.Context, tasks *system.Tasks) error {
	statuses, errs := make([]int, len(tasks.Each)), make([]error, len(tasks.Each))
	var all sync.WaitGroup
	for i := range tasks.Each {
		all.Go(func() { statuses[i], errs[i] = t.runTask(ctx, tasks, i) })
		if tasks.InTurn {
			all.Wait()
		}
	}
	all.Wait()
	for i, status := range statuses {
		if status != 0 && tasks.Failure != nil {
			_, _ = fmt.Fprintln(os.Stdout, tasks.Failure(i, status)) // nowhere to report it
			statuses[i] = 0
		}
	}
	if err := errors.Join(errs...); err != nil || cmp.Or(statuses...) == 0 {
		return err
	}
	return &apierror.Exit{Code: cmp.Or(statuses...)}
}

func (t *taskStarter) runTask(ctx context.Context, tasks *system.Tasks, i int) (status int, _ error) {
	task, input := tasks.Each[i], io.Reader(nil)
	if i == 0 && tasks.Input {
		input = os.Stdin
	}
	dir, _ := syscall.Getwd() // the task reports a directory that is gone
	command := "cd " + system.ShellCommand([]string{cmp.Or(tasks.Dir, dir)}) + " && exec " + system.ShellCommand(append(t.envCommand(task, tasks.Inherits), task.Argv...))
	if len(system.HostsOf(t.slots)) > 1 {
		return remote.Run(ctx, remote.Request{Host: task.Host, Command: command, NoInput: input == nil}, input, os.Stdout, os.Stderr)
	}
	if !remote.Serves(ctx, []string{task.Host, "true"}, os.Getenv) && task.Host != t.slots[0] {
		return 0, fmt.Errorf("%q is no host of this job, which has only %s", task.Host, t.slots[0])
	}
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "/bin/sh", "-c", command)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = t.start.list(), input, os.Stdout, os.Stderr
	if err := cmd.Run(); cmd.ProcessState == nil {
		return 0, err
	}
	if ws := cmd.ProcessState.Sys().(syscall.WaitStatus); ws.Signaled() {
		return 128 + int(ws.Signal()), nil
	}
	return cmd.ProcessState.ExitCode(), nil
}

// envCommand returns the call of env that turns the variables of a remote shell into those of a task.
func (t *taskStarter) envCommand(task system.Task, inherits bool) []string {
	want := maps.Clone(t.start)
	if inherits {
		want = maps.Clone(t.own)
	}
	for _, v := range task.Variables {
		name, value, given := strings.Cut(v, "=")
		if want[name] = value; !given {
			want[name] = t.own[name]
		}
	}
	words := []string{"/usr/bin/env"}
	for _, name := range slices.Sorted(maps.Keys(t.start)) {
		if _, kept := want[name]; !kept {
			words = append(words, "-u", name)
		}
	}
	maps.DeleteFunc(want, func(name, value string) bool { // the shell may drop functions
		old, had := t.plain[name]
		return name == "PWD" || had && old == value && t.start[name] == value && !strings.HasPrefix(name, "BASH_FUNC_")
	})
	return append(words, want.list()...)
}
