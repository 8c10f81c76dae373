package system

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
)

// Asker runs a command of the batch system in a directory, and returns what it prints. A nil env is our own.
type Asker func(ctx context.Context, dir string, env []string, name string, args ...string) (string, error)

// RunIn is the Asker that waits for AskLimit.
func RunIn(ctx context.Context, dir string, env []string, name string, args ...string) (string, error) {
	ctx, cancel := wait.WithTimeout(ctx, AskLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env, cmd.WaitDelay = dir, env, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // a shell's commands end with it
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) && len(exit.Stderr) > 0 {
		err = fmt.Errorf("%s", strings.TrimSpace(string(exit.Stderr)))
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("no answer in time, the batch system may be busy or down: %w", err)
	}
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", name, strings.Join(args, " "), err)
	}
	return string(out), nil
}

// Locate returns the path of a command in the PATH of getenv, or else its name.
func Locate(name string, getenv func(string) string) string {
	for _, dir := range filepath.SplitList(getenv("PATH")) {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil && filepath.IsAbs(dir) {
			return path
		}
	}
	return name
}
