package script

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/statefile"
)

// Names in the directory of Install.
const (
	spoolName         = "slurm_script" // the script, under Slurm's name for it
	environmentName   = "environment"  // that the batch system gave it
	pathsName         = "paths"        // Settings.Submitted and Settings.Path
	standInName       = "stand-in"
	systemName        = "system"       // the system.Kind of a scheduler whose commands are covered
	launcherShellName = "remote-shell" // a stand-in; see useLauncherShell
	requeuedName      = "requeued"     // exists if the script has requeued its own job
)

// Install implements carry.Script.
func (s *Script) Install(ctx context.Context, dir string, resumes bool) (argv []string, covers []carry.Mount, err error) {
	s.dir = dir
	path, stored := s.path, filepath.Join(dir, spoolName)
	if s.IsJob() {
		path = stored // the spool copy is elsewhere in the next run
	}
	if !resumes {
		err = errors.Join(s.storeText(stored),
			store(filepath.Join(dir, environmentName), strings.Join(os.Environ(), "\x00")),
			store(filepath.Join(dir, pathsName), s.Settings.Submitted+"\x00"+s.Settings.Path))
	} else if same, err := s.sameCommands(stored); err == nil && !same {
		return nil, nil, fmt.Errorf("the checkpoint is of a script with other commands: submit those of %s to resume, or start a job without LAM_BATCH_JOB", stored)
	}
	if err == nil && s.Getenv("SLURM_JOB_ID") != "" {
		covers, err = s.coverSlurm(resumes)
	} else if err == nil && s.Run != nil {
		covers, err = s.coverScheduler(ctx, resumes)
	}
	return append([]string{s.Lam, StartCommand, dir}, s.command(path)...), covers, err
}

// commands returns the lines of a script without comments and without the call of lam protect.
func commands(text string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return system.IsComment(line) || callsProtect.MatchString(line) })
}

// storeText stores the script. Its beginning is enough unless it runs from there.
func (s *Script) storeText(path string) error {
	if s.whole || !s.IsJob() {
		return store(path, s.text)
	}
	f, err := os.Open(s.path)
	if err != nil {
		return err
	}
	return errors.Join(storeFrom(path, f), f.Close())
}

// store writes a file durably, unless it has that content: a checkpoint may refer to it.
func store(path, content string) error {
	if old, err := statefile.Read(path, int64(len(content))); err == nil && string(old) == content {
		return nil
	}
	return storeFrom(path, strings.NewReader(content))
}

func storeFrom(path string, content io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o700)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Sync(), f.Close())
}

// Requeued implements carry.Script.
func (s *Script) Requeued(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, requeuedName))
	return err == nil
}
