package solo

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/streams"
)

const unprotected = "lam: cannot protect the job, which runs without checkpoints:"

// execPlain says why a program cannot be protected, and replaces this process by it.
func execPlain(argv []string, pidFile string, why error) error {
	path, err := lookPath(argv[0])
	if err == nil {
		err = writePID(pidFile, os.Getpid())
	}
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, unprotected, why)
	return notFound(argv[0], syscall.Exec(path, argv, os.Environ()))
}

// RunPlain says why a program cannot be protected, and runs it as an ordinary child that gets our
// signals. It returns the exit code as a shell has it.
func RunPlain(ctx context.Context, argv, env []string, stdio streams.Stdio, signals <-chan os.Signal, why error) (int, error) {
	fmt.Fprintln(stdio[2], unprotected, why)
	cmd := exec.CommandContext(context.WithoutCancel(ctx), argv[0], argv[1:]...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = env, stdio[0], stdio[1], stdio[2]
	if err := cmd.Start(); err != nil {
		return 0, notFound(argv[0], err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case s := <-signals:
			_ = cmd.Process.Signal(s) // it may have ended
		case err := <-ended:
			if cmd.ProcessState == nil {
				return 0, err
			}
			return ExitCode(unix.WaitStatus(cmd.ProcessState.Sys().(syscall.WaitStatus))), nil
		}
	}
}
