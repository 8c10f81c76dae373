package solo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/lampause/lampause/intercept/view/pids"

	"github.com/lampause/lampause/mpi/companion"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/workspace"
	"github.com/lampause/lampause/engine/pid1"
	"github.com/lampause/lampause/engine/sandbox"
	"github.com/lampause/lampause/engine/undo"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/devices"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/mpi/rankenv"
	"github.com/lampause/lampause/process/readers"
	"github.com/lampause/lampause/process/wishes"
)

// programEnv returns the environment of a program that inherits env. requests is as for wishes.Environ.
func programEnv(ctx context.Context, env []string, requests string) []string {
	var t rankenv.Target
	if _, err := companion.Find(companion.OpenMPIHook); err != nil { // as after go install
		if dir, err := companion.CacheOpenMPIHook(ctx); err == nil {
			t.Components = dir
		} else {
			t.Uncorrected = true
		}
	}
	return wishes.Environ(rankenv.Make(env, t), requests)
}

// Run runs a program in private namespaces, and supervises it until it ends. scope is as in FileOptions,
// and its Dirs are covered, too.
func Run(ctx context.Context, argv []string, pidFile string, scope journal.Config) (err error) {
	if why := kernel.CanCheckpoint(); why != nil {
		return execPlain(argv, pidFile, why)
	}
	path, err := lookPath(argv[0])
	if err != nil {
		return err
	}
	dir, err := os.Getwd()
	if err != nil {
		return err
	}
	signals := TakeSignals()
	defer signal.Stop(signals)
	var c covered
	c.Files, c.Why = workspace.Cover(dir, scope.Dirs...)
	c.Files = undo.WithScope(c.Files, scope)
	ids := job.DrawPIDs(procfs.PIDMax(), os.Environ())
	pid := ids.Base
	if reserved := pids.Reserve(ids.Limit()); reserved != 0 { // init cannot draw it: it is told the id when it starts
		defer reserved.End()
		pid = int(reserved)
	}
	n, none, err := c.start(ctx, pid)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close()); c.end() }()
	if none != nil {
		_, _ = fmt.Fprintln(os.Stderr, "lam:", c.unseen(none)) // nowhere to report it
	}
	p, err := startProgram(ctx, n, pid1.Spec{PID: pid, Path: path, Argv: argv, Env: programEnv(ctx, os.Environ(), ""), Dir: dir}, meantFor(argv), os.Stdin, os.Stdout, os.Stderr)
	if err != nil {
		return notFound(argv[0], err)
	}
	defer p.Pidfd.Close()       //nolint:errcheck // a pidfd
	defer foreground(p.Outer)() // before the program may read from the terminal
	if err := errors.Join(signalAll([]int{p.Outer}, unix.SIGCONT), writePID(pidFile, p.Outer)); err != nil {
		return err
	}
	return c.await(ctx, n, p.Inner, p.Outer, signals)
}

// startProgram starts the program, stopped, with its standard streams and the descriptors above 2 in inherited.
func startProgram(ctx context.Context, n *sandbox.Sandbox, spec pid1.Spec, inherited map[int]*os.File, files ...*os.File) (pid1.Process, error) {
	spec.Umask, spec.Stopped, spec.Numbers = -1, true, slices.Sorted(maps.Keys(inherited))
	for _, num := range spec.Numbers {
		files = append(slices.Clip(files), inherited[num])
	}
	overruleLauncher(&spec)
	return n.Start(ctx, spec, files...)
}

// overruleLauncher treats a launcher that is the job's first command like one that the job executes later.
func overruleLauncher(spec *pid1.Spec) {
	exe, _ := filepath.EvalSymlinks(spec.Path) // else it cannot be started
	if env := rankenv.Overrule(spec.Env, exe, spec.Argv); env != nil {
		spec.Env = env
	}
	if argv := rankenv.OverruleOptions(spec.Env, exe, spec.Argv); argv != nil {
		spec.Argv = argv
	}
}

func writePID(file string, pid int) error {
	if file == "" {
		return nil
	}
	return os.WriteFile(file, []byte(strconv.Itoa(pid)+"\n"), 0o644) //nolint:gosec // no secret
}

// lookPath finds a program as a shell does.
func lookPath(name string) (string, error) {
	path, err := exec.LookPath(name)
	if err != nil {
		return "", notFound(name, err)
	}
	return path, nil
}

// notFound gives the errors of starting a program their exit codes.
func notFound(name string, err error) error {
	code := job.ExitInternal
	switch {
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		code = job.ExitUsage
	case errors.Is(err, fs.ErrPermission), errors.Is(err, unix.ENOEXEC):
		code = job.ExitPermission
	}
	var look *exec.Error // names the program itself
	if errors.As(err, &look) {
		err = look.Err
	}
	return &apierror.Exit{Code: code, Err: fmt.Errorf("%s: %w", name, err)}
}

// StartNamespace runs our own executable as init of new namespaces, with the variables in more added to
// its environment.
func StartNamespace(ctx context.Context, spec sandbox.Spec, more ...string) (*sandbox.Sandbox, error) {
	if err := kernel.CanCheckpoint(); err != nil {
		return nil, &apierror.Exit{Code: job.ExitConfig, Err: err}
	}
	exe, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := sandbox.Command(ctx, exe, "proc", "init")
	cmd.Env = append(os.Environ(), more...)
	n, err := sandbox.Launch(ctx, sandbox.Config{Spec: spec, Cmd: cmd})
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.ENOSPC) {
		return nil, &apierror.Exit{Code: job.ExitPermission, Err: fmt.Errorf("user namespaces are not permitted here (lam doctor tells more): %w", err)}
	}
	return n, err
}

// TakeSignals catches the signals that may be meant for the program rather than for us.
func TakeSignals() chan os.Signal {
	c := make(chan os.Signal, 16)
	signal.Notify(c, unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2,
		unix.SIGALRM, unix.SIGXCPU, unix.SIGWINCH, unix.SIGCONT, unix.SIGTSTP)
	return c
}

// attend forwards signals to process pid until the process with pid inner in the namespace has ended,
// and returns its status.
func attend(ctx context.Context, n *sandbox.Sandbox, inner, pid int, signals <-chan os.Signal) (unix.WaitStatus, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer runBeside(func(ctx context.Context) {
		devices.WatchGPUs(ctx, func() (map[int]string, error) { return nameProcesses(pid) }, warn)
	})()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case s := <-signals:
				if no, ok := s.(unix.Signal); ok {
					_ = unix.Kill(pid, no) //nolint:errcheck // it may have ended
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	ws, err := n.Wait(ctx, inner)
	cancel()
	<-done
	if err == nil {
		err = awaitReaders(n.PID(), func(d time.Duration) bool {
			select {
			case s := <-signals: // a terminating signal ends the wait
				return s == unix.SIGCONT || s == unix.SIGWINCH || s == unix.SIGTSTP
			case <-time.After(d):
				return true
			}
		})
	}
	return ws, err
}

// awaitReaders waits for processes that still read the program's output; otherwise they would be killed
// early, with the namespaces of root. sleep is as in readers.Wait.
func awaitReaders(root int, sleep func(time.Duration) bool) error {
	input, _ := os.Readlink("/proc/self/fd/0") //nolint:errcheck // none, then
	return readers.Await(readers.Wait{
		Below: func() ([]int, error) {
			all, err := procfs.Tree(root)
			return all[min(1, len(all)):], err
		},
		Input: input,
		Sleep: sleep,
		Say:   func(text string) { _, _ = fmt.Fprintln(os.Stderr, "lam: "+text) }, // nowhere to report it
	})
}

// ExitCode converts a wait status as a shell does.
func ExitCode(ws unix.WaitStatus) int {
	if ws.Signaled() {
		return 128 + int(ws.Signal())
	}
	return ws.ExitStatus()
}

// foreground makes the process group of pid the terminal's foreground group, if we have a terminal and
// are in its foreground, and returns a function that undoes that. Source: tcsetpgrp(3), credentials(7).
func foreground(pid int) func() {
	tty := int(os.Stdin.Fd())
	ours, err := unix.IoctlGetInt(tty, unix.TIOCGPGRP)
	if err != nil || ours != unix.Getpgrp() {
		return func() {}
	}
	group, err := unix.Getpgid(pid)
	if err != nil || group == ours {
		return func() {}
	}
	signal.Ignore(unix.SIGTTOU) // we are in the background when we take it back
	if err := unix.IoctlSetPointerInt(tty, unix.TIOCSPGRP, group); err != nil {
		return func() {}
	}
	return func() { _ = unix.IoctlSetPointerInt(tty, unix.TIOCSPGRP, ours) } //nolint:errcheck // the terminal may be gone
}
