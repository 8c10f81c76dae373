package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// Submission is a call of the submit command of a scheduler.
type Submission struct {
	Command
	Scheduler      system.Scheduler
	Client         *system.Client
	Spares         bool // the job has to outlive a node
	Settings       Settings
	Lam            string // path of lam, on the nodes as well
	Dir            string // of the checkpoints; empty: the default
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Warn           func(text string)
	// Accepted is called as soon as the command has printed the job's number.
	Accepted func(system.Accepted)

	env      []string // of the submit command; nil: our own
	plain    bool     // the script is not to be sealed
	task     string   // as in system.Submission
	sealed   atomic.Pointer[sealedScript]
	accepted bool
}

// sealedScript is a script as the submit command gets it.
type sealedScript struct {
	text string
	dir  string // as in system.SubmitCall
}

func usageError(err error) error { return &apierror.Exit{Code: job.ExitUsage, Err: err} }

// Run submits the script.
//
// Expected errors: *exec.ExitError, after the submit command has printed the reason; exec.ErrNotFound.
func (s *Submission) Run(ctx context.Context) error {
	traits, sub := s.Scheduler.Traits(), system.Submission{Options: s.splitOptions(s.Options), Env: os.Environ()}
	if _, found := sub.Options.Last(traits.Informs); found {
		return s.call(ctx, nil)
	}
	var err error
	if sub.Source, err = s.Scheduler.FindScript(sub.Options, s.Script); err != nil {
		return usageError(err)
	}
	s.Settings.Dir, _ = syscall.Getwd() // the submit command fails without one
	if sub.Path+sub.Command == "" && traits.DryRun != "" {
		return s.submitInput(ctx, sub)
	}
	sub.Script, err = s.readSource(sub.Source)
	if _, unread := errors.AsType[*fs.PathError](err); unread && traits.DryRun != "" { // for the command's own message and exit code
		return cmp.Or(s.call(ctx, nil, append([]string{traits.DryRun}, s.Script...)...), err)
	} else if err != nil {
		return usageError(err)
	}
	if sub.Path != "" {
		s.Settings.Path, s.Settings.Digest = sub.Path, digest(sub.Script)
		if sub.Name = filepath.Base(sub.Path); !filepath.IsAbs(sub.Path) {
			s.Settings.Path = s.Settings.Dir + "/" + sub.Path
		}
	}
	return s.submitText(ctx, sub)
}

// splitOptions groups the words of Command.Options.
func (s *Submission) splitOptions(words []string) system.Options {
	options, rest := system.SplitOptions(words, func(args []string) int {
		if strings.HasPrefix(args[0], "--") {
			return 0
		}
		return s.Scheduler.CountValues(args)
	})
	if len(rest) > 0 { // for the submit command to judge
		options = append(options, rest)
	}
	return options
}

// readSource returns the script that a job is to run.
func (s *Submission) readSource(source system.Source) (text string, err error) {
	name := cmp.Or(source.Path, "the standard input")
	switch {
	case source.Path != "":
		var f *os.File
		if f, err = os.Open(source.Path); err == nil {
			text, err = readSubmittedFile(f)
			err = errors.Join(err, f.Close())
		}
	case source.Command != "":
		return source.Command + "\n", nil
	default:
		text, err = readSubmitted(s.Stdin, name)
	}
	switch {
	case err != nil || s.Scheduler.Traits().DryRun != "":
		return text, err
	case strings.Contains(text, "\x00"):
		return "", refuse(name, "is no text, and so no batch script")
	case strings.TrimSpace(text) == "":
		return "", refuse(name, "is empty")
	}
	return text, nil
}

// askScheduler returns how a script is submitted.
func (s *Submission) askScheduler(sub system.Submission) system.SubmitCall {
	start := usertext.ShellWord(s.Lam) + " " + ProtectCommand
	if sub.Spares = s.Spares; s.plain {
		start = ""
	}
	return s.Scheduler.Submit(sub, start)
}

// plan takes the options of the submit command from the scheduler, and completes the settings of the job.
func (s *Submission) plan(sub system.Submission) system.SubmitCall {
	call, traits, t := s.askScheduler(sub), s.Scheduler.Traits(), &s.Settings
	if call.Recorded != nil {
		sub.Options = call.Recorded
	}
	t.System, t.Options, t.Arguments, t.Shell, t.Signal = traits.Kind, sub.Options.Words(), sub.Args, call.Shell, cmp.Or(call.Signal, t.Signal)
	t.Env = system.FilterEnv(sub.Env, func(name string) bool { return traits.Presets != "" && strings.HasPrefix(name, traits.Presets) })
	if t.Resumes == "" {
		t.Variables = append(t.Variables, call.Variables...)
	}
	s.Options, s.task = call.Options.Words(), sub.Task
	return call
}

// seal returns what the submit command has to read.
func (s *Submission) seal(text string, call system.SubmitCall) (string, error) {
	if call.Err != nil {
		return "", call.Err
	}
	if !s.plain && !call.Unsealed {
		for _, warning := range slices.Concat(s.warnOfRoom(call.Memory), call.Warnings) {
			s.Warn(warning)
		}
		head, err := firstLineFor(s.Lam, ProtectCommand)
		if err != nil {
			return "", err
		}
		text, _, _ = unseal(text) // it may be the batch system's copy of another job
		text = seal(text, strings.TrimSpace(head+"\n"+call.Line), s.Settings)
	}
	s.sealed.Store(&sealedScript{text, call.Dir})
	return text, nil
}

// warnOfRoom says that the memory which a job asks for would not fit into the directory of its checkpoints. The
// program may use less, so that is no reason to refuse.
func (s *Submission) warnOfRoom(memory float64) []string {
	dir, err := filepath.Abs(cmp.Or(s.Dir, ".lam"))
	if err != nil || memory == 0 {
		return nil
	}
	space, err := image.SpaceAt(dir)
	if err != nil || space.Size == 0 || float64(space.Free) >= memory {
		return nil
	}
	return []string{fmt.Sprintf("the job asks for %s of memory, and %s has room for %s; if it uses more than that, it runs without checkpoints: choose another directory with --lam-dir",
		job.SizeText(int64(memory)), dir, job.SizeText(int64(space.Free)))} //nolint:gosec // below memory
}

// submitText submits a script that has been read: as the standard input, or from a temporary file whose name is the
// default name of the job.
func (s *Submission) submitText(ctx context.Context, sub system.Submission) error {
	call := s.plan(sub)
	if call.Input {
		text, err := s.seal(sub.Script, call)
		if err != nil {
			return err
		}
		return s.submit(ctx, call, strings.NewReader(text))
	}
	dir, err := makeSubmitDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	s.Settings.Submitted = filepath.Join(dir, cmp.Or(sub.Name, "script"))
	text, err := s.seal(sub.Script, call)
	if err == nil {
		err = os.WriteFile(s.Settings.Submitted, []byte(text), 0o600)
	}
	if err != nil {
		return err
	}
	return s.submit(ctx, call, s.Stdin, append([]string{s.Settings.Submitted}, call.Operands...)...)
}

// submitInput submits the standard input. The submit command starts first, so that a wrong option is reported without
// waiting for a terminal.
func (s *Submission) submitInput(ctx context.Context, sub system.Submission) error {
	call := s.plan(sub)
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { // if the command ends first, so does this process
		defer w.Close()
		text, err := readSubmitted(s.Stdin, "the standard input")
		if sub.Script = text; err == nil {
			text, err = s.seal(text, s.askScheduler(sub))
		}
		if err != nil {
			cancel(err)
			return
		}
		_, _ = w.WriteString(text) // fails only if the command has failed
	}()
	err = s.submit(ctx, call, r)
	return cmp.Or(context.Cause(ctx), err)
}

// makeSubmitDir makes a temporary directory for a script.
func makeSubmitDir() (string, error) {
	dir, err := os.MkdirTemp("", "lam-sbatch-")
	if err != nil { // $TMPDIR may exist only on the nodes
		return os.MkdirTemp("/tmp", "lam-sbatch-")
	}
	return dir, nil
}

// submit calls the submit command. Where call.Optional alone is refused, it submits the job without.
func (s *Submission) submit(ctx context.Context, call system.SubmitCall, stdin io.Reader, args ...string) error {
	if call.Optional == "" {
		return s.call(ctx, stdin, args...)
	}
	wanted := append([]string{call.Optional}, args...)
	err := s.call(ctx, stdin, wanted...)
	script := s.sealed.Load()
	if err == nil || s.accepted || script == nil {
		return err
	}
	passes := func(args []string) bool {
		cmd := s.command(ctx, append([]string{s.Scheduler.Traits().DryRun}, args...))
		cmd.Stdin = strings.NewReader(script.text)
		return cmd.Run() == nil
	}
	if !passes(args) || passes(wanted) {
		return err
	}
	s.Warn(call.WithoutOptional)
	return s.call(ctx, strings.NewReader(script.text), args...)
}

// Request returns what is known of a job that has been accepted.
func (s *Submission) Request() *Request {
	return &Request{Settings: s.Settings, Text: cmp.Or(s.sealed.Load(), &sealedScript{}).text}
}

// DefaultDir returns where such a job keeps its checkpoints without --lam-dir.
func (s *Submission) DefaultDir() string {
	dir := cmp.Or(s.sealed.Load(), &sealedScript{}).dir
	if host.Writable(s.Settings.Dir) {
		dir = ""
	}
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(s.Settings.Dir, dir)
	}
	return filepath.Join(dir, ".lam")
}
