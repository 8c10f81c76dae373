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
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
)

// triedVariable is set for sbatch, which may be a wrapper that calls lam sbatch. It lists the pid of the submitting
// lam, and the commands of that name that have been called since.
const triedVariable = "LAM_SBATCH"

// tried returns that list, unless this process has only inherited it through a job.
func tried() []string {
	list := strings.Split(os.Getenv(triedVariable), ":")
	if pid, err := strconv.Atoi(list[0]); err == nil && slices.Contains(host.Lineage(os.Getppid()), pid) {
		return list
	}
	return nil
}

// Wrapped reports whether a lam that submits a job has called this one, through a wrapper named sbatch.
func Wrapped() bool { return tried() != nil }

// PassOn replaces a Wrapped process by the next sbatch in PATH.
//
// Expected errors: exec.ErrNotFound.
func PassOn(ctx context.Context, c Command) error {
	if c.Wrap != nil {
		c.Options = append(c.Options, "--wrap="+*c.Wrap)
	}
	cmd := sbatchCommand(ctx, nil, slices.Concat(c.Options, c.Script)...)
	if cmd.Err != nil {
		return cmd.Err
	}
	return fmt.Errorf("run %s: %w", cmd.Path, syscall.Exec(cmd.Path, cmd.Args, cmd.Environ()))
}

// sbatchCommand calls the first sbatch in PATH that has not led to this process. A nil env is our own.
func sbatchCommand(ctx context.Context, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sbatch", args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Env, cmd.Err = env, fmt.Errorf("sbatch: %w; without Slurm, use lam batch", exec.ErrNotFound)
	list := tried()
	if list == nil {
		list = []string{strconv.Itoa(os.Getpid())}
	}
	for _, dir := range filepath.SplitList(os.Getenv("PATH") + ":" + parseEnv(env)["PATH"]) {
		if path, err := exec.LookPath(filepath.Join(dir, "sbatch")); err == nil && filepath.IsAbs(dir) && !slices.Contains(list, path) {
			cmd.Path, cmd.Err = path, nil
			cmd.Env = append(cmd.Environ(), triedVariable+"="+strings.Join(append(list, path), ":"))
			break
		}
	}
	return cmd
}

func (s *Submission) command(ctx context.Context, args []string) *exec.Cmd {
	cmd := sbatchCommand(ctx, s.env, slices.Concat(s.Options, args)...)
	if s.Settings.Resumes != "" {
		cmd.Dir = s.Settings.Dir
	}
	return cmd
}

func (s *Submission) sbatch(ctx context.Context, stdin io.Reader, args ...string) error {
	cmd := s.command(ctx, args)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &receipt{s: s}, s.Stderr
	cmd.WaitDelay = time.Minute // a wrapper may leave a process behind
	if err := cmd.Run(); !errors.Is(err, exec.ErrWaitDelay) {
		return err
	}
	return nil
}

// receipt passes the output of sbatch on, and finds the job in it. With --wait, sbatch runs as long as the job.
type receipt struct {
	s    *Submission
	line []byte // unfinished
}

var acceptedLine = regexp.MustCompile(`(?m)^(?:Submitted batch job )?(\d+)(?:(?:;| on cluster )(\S+))?\n`)

// Write implements io.Writer.
func (r *receipt) Write(p []byte) (int, error) {
	_, _ = r.s.Stdout.Write(p) // the job is queued, and sbatch would not fail either
	r.line = append(r.line, p...)
	if m := acceptedLine.FindSubmatch(r.line); m != nil && !r.s.accepted {
		r.s.accepted = true
		r.s.Accepted(string(m[1]), string(m[2]))
	}
	r.line = r.line[bytes.LastIndexByte(r.line, '\n')+1:]
	return len(p), nil
}

// sbatchVariables returns the part of an environment that sets options of sbatch.
func sbatchVariables(env []string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(v string) bool { return !strings.HasPrefix(v, "SBATCH_") })
}
