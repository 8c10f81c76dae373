// Package fileflags has the flags about a program's files that several commands of lam share.
package fileflags

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/process/helper"
)

// Policy is the value of a batch command's --files; "" if it was not given.
type Policy job.FilePolicy

// AddTo adds the flag.
func (p *Policy) AddTo(f *pflag.FlagSet) {
	f.Var(p, "files", "what a restart does to the program's files, as for mpirun (default undo); the others keep no journal, so a job that goes on after a crash ends with 70")
}

// Set implements pflag.Value.
func (p *Policy) Set(v string) error {
	if !slices.Contains(job.FilePolicies(), v) {
		return errors.New("not one of " + strings.Join(job.FilePolicies(), ", "))
	}
	*p = Policy(v)
	return nil
}

// String implements pflag.Value.
func (p *Policy) String() string { return string(*p) }

// Type implements pflag.Value.
func (p *Policy) Type() string { return strings.Join(job.FilePolicies(), "|") }

// Scope adds the flags that set Exempt and AsideLimit of c.
func Scope(f *pflag.FlagSet, c *journal.Config) {
	f.Func("files-exempt", "never roll back or report files and directories that match `PATTERN` (repeatable)", func(v string) error {
		wd, err := os.Getwd()
		if err == nil {
			v, err = job.ExemptPattern(wd, v)
		}
		c.Exempt = append(c.Exempt, v)
		return err
	})
	f.Func("files-aside-limit", "`SIZE` limit for data that rollbacks set aside (default: the room on the disk)", func(v string) (err error) {
		c.AsideLimit, err = job.ParseSize(v)
		return err
	})
}

// Dirs adds the flag that sets Dirs of c, for commands that start a program.
func Dirs(f *pflag.FlagSet, c *journal.Config) {
	f.Func("files-dir", "cover `DIR` from the start, also if it is a cache or temporary (repeatable)", func(v string) error {
		if fi, err := os.Stat(v); err != nil || !fi.IsDir() {
			return errors.New("not a directory")
		}
		if !filepath.IsAbs(v) {
			v = "/proc/self/cwd/" + v // filepath.Abs would take ".." from a $PWD with links
		}
		dir, err := filepath.EvalSymlinks(v)
		c.Dirs = append(c.Dirs, dir)
		return err
	})
}

// ScopeArgs returns the flags that pass the values of Scope and Dirs on to lam or mpirun.
func ScopeArgs(c journal.Config) (args []string) {
	for _, dir := range c.Dirs {
		args = append(args, "--files-dir", dir)
	}
	for _, pattern := range c.Exempt {
		args = append(args, "--files-exempt", pattern)
	}
	if c.AsideLimit > 0 {
		args = append(args, "--files-aside-limit", strconv.FormatInt(c.AsideLimit, 10))
	}
	return args
}

// Choice adds the flags that say what a restart does about files that somebody else has changed. Without
// them it refuses.
func Choice(f *pflag.FlagSet, on *job.OnConflict) {
	*on = job.ConflictRefuse
	for choice, help := range map[job.OnConflict]string{job.ConflictKeep: keepHelp, job.ConflictSetAside: setAsideHelp} {
		f.BoolFunc(flagOf(choice), "if others changed the program's files: "+help, func(v string) error {
			if yes, err := strconv.ParseBool(v); !yes {
				return err
			}
			if *on != job.ConflictRefuse && *on != choice {
				return errors.New("--keep-changed and --set-aside-changed exclude each other")
			}
			*on = choice
			return nil
		})
	}
}

const (
	keepHelp     = "resume with these files as they are"
	setAsideHelp = "set the changed versions aside (see lam aside), roll back and resume"
)

func flagOf(on job.OnConflict) string { return string(on) + "-changed" }

// ChoiceArgs returns the flags that pass the value of Choice on to lam.
func ChoiceArgs(on job.OnConflict) []string {
	if on == job.ConflictRefuse {
		return nil
	}
	return []string{"--" + flagOf(on)}
}

// Explain adds the user's choices to the error of a restart that was refused because of changed files; other
// errors are returned as they are. afresh is the last line, which says how to start from the beginning.
func Explain(err error, afresh string) error {
	if apierror.ExitCode(err) != job.ExitConflict || errors.As(err, new(*helper.MissingError)) || apierror.FullDisk(err) {
		return err
	}
	return fmt.Errorf("%w\nNot restarted; the checkpoint is still usable. Repeat the command with one of:\n  --keep-changed       %s\n  --set-aside-changed  %s\n%s",
		err, keepHelp, setAsideHelp, afresh)
}
