package script

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
)

// This file submits to a system.Scheduler, as submit.go and resubmit.go do to Slurm.

// ParseFor is Parse for the submit command of a scheduler, none of whose options with a value begins with two dashes.
func ParseFor(scheduler system.Scheduler, args []string, own *pflag.FlagSet) (c Command, _ error) {
	countValues := func(args []string) int {
		name, long := strings.CutPrefix(args[0], "--")
		if !long {
			return scheduler.CountValues(args)
		}
		if flag := own.Lookup(name); flag != nil && flag.NoOptDefVal == "" {
			return 1
		}
		return 0
	}
	options, operands := system.SplitOptions(args, countValues)
	for _, o := range options {
		name, _, _ := strings.Cut(o[0], "=")
		switch name, long := strings.CutPrefix(name, "--"); {
		case len(o) <= countValues(o):
			return c, fmt.Errorf("option %s needs a value", o[0])
		case long && (own.Lookup(name) != nil || strings.HasPrefix(name, "lam-")):
			c.Own = append(c.Own, strings.Join(o, "="))
		default:
			c.Options = append(c.Options, o...)
		}
	}
	c.Script = operands
	return c, nil
}

func usageError(err error) error { return &apierror.Exit{Code: job.ExitUsage, Err: err} }

// runFor is Run for a scheduler.
func (s *Submission) runFor(ctx context.Context) error {
	options, _ := system.SplitOptions(s.Options, s.Scheduler.CountValues)
	if _, found := options.Last("--version -help"); found {
		return s.call(ctx, nil)
	}
	source, err := s.Scheduler.FindScript(options, s.Script)
	if err != nil {
		return usageError(err)
	}
	s.Settings.Dir, _ = syscall.Getwd() // the submit command fails without one
	text, err := s.readSource(source)
	if err != nil {
		return usageError(err)
	}
	if source.Path != "" {
		s.Settings.Path, s.Settings.Digest = source.Path, digest(text)
		if source.Name = filepath.Base(source.Path); !filepath.IsAbs(source.Path) {
			s.Settings.Path = s.Settings.Dir + "/" + source.Path
		}
	}
	return s.submitFor(ctx, system.Submission{Options: options, Source: source, Script: text})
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
	case err != nil:
		return "", err
	case strings.Contains(text, "\x00"):
		return "", refuse(name, "is no text, and so no batch script")
	case strings.TrimSpace(text) == "":
		return "", refuse(name, "is empty")
	}
	return text, nil
}

// submitFor seals a script, and calls the submit command.
func (s *Submission) submitFor(ctx context.Context, sub system.Submission) error {
	start := usertext.ShellWord(s.Lam) + " " + ProtectCommand
	if sub.Spares = s.Spares; s.plain {
		start = ""
	}
	call, text := s.Scheduler.Submit(sub, start), sub.Script
	s.Settings.System, s.Settings.Options, s.Settings.Arguments = s.Scheduler.Traits().Kind, sub.Options.Words(), sub.Args
	s.Settings.Shell, s.Options, s.task = call.Shell, call.Options.Words(), sub.Task
	if !s.plain {
		head, err := firstLineFor(s.Lam, ProtectCommand)
		if err != nil {
			return err
		}
		text, _, _ = unseal(text) // it may be the batch system's copy of another job
		text = seal(text, strings.TrimSpace(head+"\n"+call.Line), s.Settings)
	}
	if s.text.Store(&text); call.Input {
		return s.call(ctx, strings.NewReader(text))
	}
	dir, err := makeSubmitDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, cmp.Or(sub.Name, "script")) // the default name of the job
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		return err
	}
	return s.call(ctx, nil, append([]string{path}, call.Operands...)...)
}

// againFor is the end of Again for a scheduler. A new option replaces the old one, unless it adds to a list: of two
// entries of a list, the submit command takes the last.
func (s *Submission) againFor(ctx context.Context, r Request) error {
	options, _ := system.SplitOptions(r.Options, s.Scheduler.CountValues)
	given, _ := system.SplitOptions(s.Options, s.Scheduler.CountValues)
	for _, o := range given {
		if !system.HasWord(s.Scheduler.Traits().Lists, o[0]) {
			options = options.Without(o[0])
		}
	}
	options = append(options, given...)
	source := system.Source{Name: filepath.Base(cmp.Or(r.Path, "script")), Args: r.Args}
	s.env = append(s.env, "PWD="+r.Dir)
	return s.submitFor(ctx, system.Submission{Options: options, Source: source, Script: r.Text, Task: r.Index})
}

// RequestIn is RequestOf under a scheduler.
func RequestIn(ctx context.Context, run system.Run, pid int) (*Request, error) {
	argv := []string{run.ScriptPath()}
	if argv[0] == "" {
		return nil, errors.New("the job is a command, and has no script")
	}
	for _, pid := range host.Lineage(pid) {
		if line := commandLine(pid); slices.Contains(line, argv[0]) {
			argv = line[slices.Index(line, argv[0]):]
		}
	}
	s, err := Open(argv)
	if err != nil {
		return nil, err
	}
	if !s.whole {
		return nil, errTooLargeToKeep
	}
	var given system.Options
	if s.sealed {
		given, _ = system.SplitOptions(s.Settings.Options, run.Scheduler().CountValues)
		given = append(system.Options{}, given...)
	}
	sub, err := run.Resubmission(ctx, given)
	if err != nil {
		return nil, err
	}
	wd, _ := syscall.Getwd() // Again reports a directory that is gone
	r := &Request{Settings: s.Settings, Text: s.text, Args: s.args, Plain: true}
	r.System, r.Options, r.Env, r.Index, r.Dir = run.Scheduler().Traits().Kind, sub.Options.Words(), sub.Env, sub.Task, cmp.Or(r.Dir, run.Home(), wd)
	return r, nil
}
