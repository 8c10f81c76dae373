package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
)

// Submission is a call of sbatch.
type Submission struct {
	Command
	Settings       Settings
	Lam            string // path of lam, on the nodes as well
	Dir            string // of the checkpoints; empty: the default
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Warn           func(text string)
}

// SiteFlag reports whether the help of sbatch lists an option without a value, as plugins add them. It asks
// only if the next word could be the script.
func SiteFlag(ctx context.Context, name, next string) bool {
	if !strings.HasPrefix(next, "-") && findScript(next) == "" {
		return false
	}
	help, _ := exec.CommandContext(ctx, "sbatch", "--help").Output() // the submission reports a broken sbatch
	listed, _ := regexp.Match(`(?m)^ {1,8}--`+regexp.QuoteMeta(name)+`(\[=|  |$)`, help)
	return listed
}

// findScript looks for a script where sbatch does, and returns "" if there is none.
func findScript(name string) string {
	paths := []string{name}
	if !filepath.IsAbs(name) && !strings.HasPrefix(name, ".") {
		for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	for _, path := range paths {
		if st, err := os.Stat(path); err == nil && !st.IsDir() {
			return path
		}
	}
	return ""
}

// Run submits the script.
//
// Expected errors: *exec.ExitError, after sbatch has printed the reason; exec.ErrNotFound.
func (s *Submission) Run(ctx context.Context) error {
	s.Settings.Signal = cmp.Or(s.Signal, os.Getenv("SBATCH_SIGNAL"))
	switch {
	case slices.ContainsFunc(s.Options, func(o string) bool { return slices.Contains([]string{"-V", "--version", "--usage"}, o) }):
		return s.sbatch(ctx, nil)
	case s.Wrap != nil && len(s.Script) > 0: // sbatch refuses that
		return s.sbatch(ctx, nil, append([]string{"--wrap=" + *s.Wrap}, s.Script...)...)
	case s.Wrap != nil: // the command is in line 4, as in sbatch's own script
		return s.submitAs(ctx, "wrap", "#!/bin/sh\n\n\n"+*s.Wrap+"\n")
	case len(s.Script) == 0:
		return s.submitInput(ctx)
	}
	path := findScript(s.Script[0])
	f, err := os.Open(path)
	if err != nil { // for sbatch's own message and exit code, without the risk of an unprotected job
		return cmp.Or(s.sbatch(ctx, nil, "--test-only", "--", s.Script[0]), fmt.Errorf("read %s: %w", s.Script[0], err))
	}
	text, err := readSubmittedFile(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if s.Settings.Path = path; !filepath.IsAbs(path) {
		wd, _ := syscall.Getwd() // sbatch fails without one
		s.Settings.Path = wd + "/" + path
	}
	return s.submitAs(ctx, filepath.Base(path), text, s.Script[1:]...)
}

// submitInput submits the standard input. sbatch starts first, so that a wrong option is reported without
// waiting for a terminal.
func (s *Submission) submitInput(ctx context.Context) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { // if sbatch ends first, so does this process
		defer w.Close()
		text, err := readSubmitted(s.Stdin, "the standard input")
		sealed, serr := s.seal(text)
		if err = cmp.Or(err, serr); err != nil {
			cancel(err)
			return
		}
		_, _ = w.WriteString(sealed) // fails only if sbatch has failed
	}()
	err = s.sbatch(ctx, r)
	return cmp.Or(context.Cause(ctx), err)
}

// submitAs submits text from a temporary file, whose name is the default name of the job.
func (s *Submission) submitAs(ctx context.Context, name, text string, args ...string) error {
	dir, err := os.MkdirTemp("", "lam-sbatch-")
	if err != nil { // $TMPDIR may exist only on the nodes
		if dir, err = os.MkdirTemp("/tmp", "lam-sbatch-"); err != nil {
			return err
		}
	}
	defer os.RemoveAll(dir)
	s.Settings.Submitted = filepath.Join(dir, name)
	if text, err = s.seal(text); err != nil {
		return err
	}
	if err := os.WriteFile(s.Settings.Submitted, []byte(text), 0o600); err != nil {
		return err
	}
	return s.sbatch(ctx, s.Stdin, append([]string{s.Settings.Submitted}, args...)...)
}

// seal returns what sbatch has to read. A script that sbatch refuses stays as it is.
func (s *Submission) seal(text string) (string, error) {
	if !strings.HasPrefix(text, "#!") || strings.Contains(text, "\r\n") || strings.Contains(text, "\x00") {
		return text, nil
	}
	if hetJob.MatchString(text) {
		return "", errHeterogeneous
	}
	if warning := s.roomWarning(text); warning != "" {
		s.Warn(warning)
	}
	first, err := firstLineFor(s.Lam, ProtectCommand)
	text, _, _ = unseal(text) // it may come from "scontrol write batch_script"
	return seal(text, first, s.Settings), err
}

var hetJob = regexp.MustCompile(`(?m)^#SBATCH\s+(het|pack)job`)

func (s *Submission) sbatch(ctx context.Context, stdin io.Reader, args ...string) error {
	cmd := exec.CommandContext(ctx, "sbatch", slices.Concat(s.Options, args)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, s.Stdout, s.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	err := cmd.Run()
	if errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("sbatch: %w; without Slurm, use lam batch", exec.ErrNotFound)
	}
	return err
}
