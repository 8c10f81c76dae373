package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
)

// Submission is a call of sbatch, or of the submit command of a scheduler.
type Submission struct {
	Command
	Scheduler      system.Scheduler // nil for Slurm
	Client         *system.Client
	Spares         bool // the job has to outlive a node
	Settings       Settings
	Lam            string // path of lam, on the nodes as well
	Dir            string // of the checkpoints; empty: the default
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Warn           func(text string)
	// Accepted is called as soon as the command has printed the job's number.
	Accepted func(Accepted)

	env      []string               // of sbatch; nil: our own
	plain    bool                   // the script is not to be sealed
	text     atomic.Pointer[string] // as sbatch gets it
	task     string                 // as in system.Submission
	accepted bool
}

// Accepted is a job that the batch system has accepted.
type Accepted struct {
	Number   string // for users
	Name     string // as system.Job.ID
	Identity system.Identity
	Err      error // why Name is unknown
}

// SiteFlag reports whether the help of sbatch lists an option without a value, as plugins add them. It asks
// only if the next word could be the script.
func SiteFlag(ctx context.Context, name, next string) bool {
	if !strings.HasPrefix(next, "-") && findScript(next) == "" {
		return false
	}
	help, _ := submitCommand(ctx, "sbatch", nil, "--help").Output() // the submission reports a broken sbatch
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
	if s.Scheduler != nil {
		return s.runFor(ctx)
	}
	s.Settings.Signal = cmp.Or(s.Signal, os.Getenv("SBATCH_SIGNAL"))
	s.Settings.Dir, _ = syscall.Getwd() // sbatch fails without one
	s.Settings.Options, s.Settings.Env = s.Options, sbatchVariables(os.Environ())
	switch {
	case slices.ContainsFunc(s.Options, func(o string) bool { return slices.Contains([]string{"-V", "--version", "--usage"}, o) }):
		return s.call(ctx, nil)
	case s.Wrap != nil && len(s.Script) > 0: // sbatch refuses that
		return s.call(ctx, nil, append([]string{"--wrap=" + *s.Wrap}, s.Script...)...)
	case s.Wrap != nil: // the command is in line 4, as in sbatch's own script
		return s.submitAs(ctx, "wrap", "#!/bin/sh\n\n\n"+*s.Wrap+"\n")
	case len(s.Script) == 0:
		return s.submitInput(ctx)
	}
	path := findScript(s.Script[0])
	f, err := os.Open(path)
	if err != nil { // for sbatch's own message and exit code, without the risk of an unprotected job
		return cmp.Or(s.call(ctx, nil, "--test-only", "--", s.Script[0]), fmt.Errorf("read %s: %w", s.Script[0], err))
	}
	text, err := readSubmittedFile(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if s.Settings.Path, s.Settings.Digest = path, digest(text); !filepath.IsAbs(path) {
		s.Settings.Path = s.Settings.Dir + "/" + path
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
		s.text.Store(&sealed)
		_, _ = w.WriteString(sealed) // fails only if sbatch has failed
	}()
	err = s.submit(ctx, r)
	return cmp.Or(context.Cause(ctx), err)
}

// submitAs submits text from a temporary file, whose name is the default name of the job.
func (s *Submission) submitAs(ctx context.Context, name, text string, args ...string) error {
	dir, err := makeSubmitDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	s.Settings.Submitted = filepath.Join(dir, name)
	if text, err = s.seal(text); err != nil {
		return err
	}
	if err := os.WriteFile(s.Settings.Submitted, []byte(text), 0o600); err != nil {
		return err
	}
	s.text.Store(&text)
	return s.submit(ctx, s.Stdin, append([]string{s.Settings.Submitted}, args...)...)
}

// makeSubmitDir makes a temporary directory for a script.
func makeSubmitDir() (string, error) {
	dir, err := os.MkdirTemp("", "lam-sbatch-")
	if err != nil { // $TMPDIR may exist only on the nodes
		return os.MkdirTemp("/tmp", "lam-sbatch-")
	}
	return dir, nil
}

// seal returns what sbatch has to read. A script that sbatch refuses stays as it is.
func (s *Submission) seal(text string) (string, error) {
	if s.plain || !strings.HasPrefix(text, "#!") || strings.Contains(text, "\r\n") || strings.Contains(text, "\x00") {
		return text, nil
	}
	if hetJob.MatchString(text) {
		return "", errHeterogeneous
	}
	if warning := s.roomWarning(text); warning != "" {
		s.Warn(warning)
	}
	if _, set := parseEnv(s.Settings.Env)["SBATCH_NO_REQUEUE"]; !has(s.Options, "requeue") && (set || has(directives(text), "no-requeue")) || has(s.Options, "no-requeue") {
		s.Warn("--no-requeue is overridden: the job is requeued to continue from its checkpoint; --lam-max-runs=1 allows one run only")
	}
	first, err := firstLineFor(s.Lam, ProtectCommand)
	text, _, _ = unseal(text) // it may come from "scontrol write batch_script"
	return seal(text, first, s.Settings), err
}

var hetJob = regexp.MustCompile(`(?m)^#SBATCH\s+(het|pack)job`)

// submit asks for --requeue, as some sites let nobody set that later. Where that option alone is refused, it
// submits the job without.
func (s *Submission) submit(ctx context.Context, stdin io.Reader, args ...string) error {
	requeued := append([]string{"--requeue"}, args...)
	err := s.call(ctx, stdin, requeued...)
	text := s.text.Load()
	if err == nil || s.accepted || text == nil {
		return err
	}
	passes := func(args []string) bool {
		cmd := s.command(ctx, append([]string{"--test-only"}, args...))
		cmd.Stdin = strings.NewReader(*text)
		return cmd.Run() == nil
	}
	if !passes(args) || passes(requeued) {
		return err
	}
	s.Warn("this site refuses --requeue, so the job is submitted without it; at its time limit it continues as a new job")
	return s.call(ctx, strings.NewReader(*text), args...)
}

// Request returns what is known of a job that sbatch has accepted.
func (s *Submission) Request() *Request {
	return &Request{Settings: s.Settings, Text: *cmp.Or(s.text.Load(), new(string))}
}

// DefaultDir returns where such a job keeps its checkpoints without --lam-dir.
func (s *Submission) DefaultDir() string {
	dir := s.Request().value("--chdir", "-D")
	if host.Writable(s.Settings.Dir) || s.Scheduler != nil {
		dir = ""
	}
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(s.Settings.Dir, dir)
	}
	return filepath.Join(dir, ".lam")
}
