package script

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
)

const triedVariable = system.SubmitterVariable

// tried returns the list of that variable, unless this process has only inherited it through a job.
func tried() []string {
	list := strings.Split(os.Getenv(triedVariable), ":")
	if pid, err := strconv.Atoi(list[0]); err == nil && slices.Contains(host.Lineage(os.Getppid()), pid) {
		return list
	}
	return nil
}

// Wrapped reports whether a lam that submits a job has called this one, through a wrapper with the name of the submit command.
func Wrapped() bool { return tried() != nil }

// PassOn replaces a Wrapped process by the next command of a name in PATH.
//
// Expected errors: exec.ErrNotFound.
func PassOn(ctx context.Context, name string, c Command) error {
	cmd := submitCommand(ctx, name, nil, slices.Concat(c.Options, c.Script)...)
	if cmd.Err != nil {
		return cmd.Err
	}
	return fmt.Errorf("run %s: %w", cmd.Path, syscall.Exec(cmd.Path, cmd.Args, cmd.Environ()))
}

// submitCommand calls the first command of a name in PATH that has not led to this process. A nil env is our own.
func submitCommand(ctx context.Context, name string, env []string, args ...string) *exec.Cmd {
	owner := "its batch system"
	if name == "sbatch" {
		owner = "Slurm"
	}
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Env, cmd.Err = env, fmt.Errorf("%s: %w; without %s, use lam batch", name, exec.ErrNotFound, owner)
	list := tried()
	if list == nil {
		list = []string{strconv.Itoa(os.Getpid())}
	}
	for _, dir := range filepath.SplitList(os.Getenv("PATH") + ":" + parseEnv(env)["PATH"]) {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil && filepath.IsAbs(dir) && !slices.Contains(list, path) {
			cmd.Path, cmd.Err = path, nil
			cmd.Env = append(cmd.Environ(), triedVariable+"="+strings.Join(append(list, path), ":"))
			break
		}
	}
	return cmd
}

func (s *Submission) command(ctx context.Context, args []string) *exec.Cmd {
	cmd := submitCommand(ctx, s.Scheduler.Traits().Submit, s.env, slices.Concat(s.Options, args)...)
	if s.Settings.Resumes != "" {
		cmd.Dir = s.Settings.Dir
	}
	return cmd
}

func (s *Submission) call(ctx context.Context, stdin io.Reader, args ...string) error {
	cmd := s.command(ctx, args)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &receipt{to: s.Stdout, read: func(lines string) { s.findJob(ctx, lines) }}, s.Stderr
	cmd.WaitDelay = time.Minute // a wrapper may leave a process behind
	if err := cmd.Run(); !errors.Is(err, exec.ErrWaitDelay) {
		return err
	}
	return nil
}

// findJob calls Accepted for the first job that the output of the submit command names.
func (s *Submission) findJob(ctx context.Context, lines string) {
	if s.accepted {
		return
	}
	if a := s.Scheduler.Accepted(ctx, s.Client, lines, s.task); a.Number != "" {
		s.accepted = true
		s.Accepted(a)
	}
}

// receipt passes the output of the submit command on, and has its lines read. With sbatch --wait, the command runs as
// long as the job.
type receipt struct {
	to   io.Writer
	read func(lines string)
	line []byte // unfinished
}

// Write implements io.Writer.
func (r *receipt) Write(p []byte) (int, error) {
	_, _ = r.to.Write(p) // the job is queued, and the command would not fail either
	r.line = append(r.line, p...)
	end := bytes.LastIndexByte(r.line, '\n') + 1
	r.read(string(r.line[:end]))
	r.line = r.line[end:]
	return len(p), nil
}
