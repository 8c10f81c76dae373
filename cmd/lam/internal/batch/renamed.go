package batch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/host/statefile"
)

// A step is known by its command and the path of its directory. Under another path the same call would be
// a new step, which starts over the results of the old one.

// dirID returns what identifies a directory under any name and on any node; "" if nothing does.
func dirID(dir string) string {
	var st unix.Stat_t
	birth, err := image.Birth(dir)
	if err != nil || birth == "" || unix.Stat(dir, &st) != nil {
		return ""
	}
	return fmt.Sprint(st.Ino, " ", birth)
}

// checkRenamed refuses a new step, and removes it, if an earlier run knew it under another path. With Afresh it
// removes the old one instead.
//
// Expected errors: Refusal; those of the file system.
func (c *carrier) checkRenamed(ctx context.Context) error {
	s := c.step
	s.Record.DirID, s.Record.Stored = dirID(c.Program.Dir), s.Dir
	if c.Name != "" || len(s.Record.Runs) > 0 {
		return nil
	}
	old, err := s.underOtherPath(func(old *Step) bool { return s.continues(old) || c.lostWithTemp(old) })
	if err != nil || old == nil {
		return err
	}
	if !c.Afresh {
		cure := "Run it under that path again"
		if c.lostWithTemp(old) {
			cure = "A checkpoint holds a working directory in $TMPDIR only if the whole script runs below lam (lam batch bash SCRIPT). Do that"
		}
		return errors.Join(Refusal{fmt.Errorf("an earlier run of this command is stored in %s, from when this directory was %s\n"+
			"Not restarted. %s, or repeat the command with --start-afresh", old.Dir, old.Record.Program.Dir, cure)}, s.Forget(ctx))
	}
	if old.lock, err = statefile.Lock(filepath.Join(old.Dir, "lock")); err != nil {
		return errors.Join(fmt.Errorf("discard the earlier run in %s: %w", old.Record.Program.Dir, err), s.Forget(ctx))
	}
	c.Say("starting afresh, as this directory was " + old.Record.Program.Dir + " in the last run")
	return errors.Join(old.Forget(ctx), old.Close())
}

// underOtherPath returns the step that s was before its directory got another path, or nil. Steps that this
// run has called are others: a script may rename a directory between its steps.
func (s *Step) underOtherPath(same func(old *Step) bool) (*Step, error) {
	l := s.ledger
	var called calls
	all, err := os.ReadDir(l.dir)
	if err = errors.Join(err, readJSON(filepath.Join(l.dir, callsName), &called)); err != nil {
		return nil, err
	}
	for _, e := range all {
		old := &Step{Name: e.Name(), Dir: filepath.Join(l.dir, e.Name()), ledger: l}
		if e.IsDir() && called.Steps[old.Name].Run != l.job.Run && readJSON(old.recordFile(), &old.Record) == nil && same(old) {
			return old, nil
		}
	}
	return nil, nil
}

// continues reports whether s has the command and the directory of old, but for the path of that directory.
func (s *Step) continues(old *Step) bool {
	was, now := old.Record.Program, s.Record.Program
	sameWord := func(a, b string) bool { return a == b || strings.ReplaceAll(a, was.Dir, now.Dir) == b }
	if was.Dir == now.Dir || !slices.EqualFunc(was.Argv, now.Argv, sameWord) {
		return false
	}
	if id := old.Record.DirID; id != "" && id == s.Record.DirID {
		return true
	}
	// A move to another file system makes a new directory, but takes the record along.
	if _, err := os.Stat(was.Dir); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	if old.Record.Stored == "" { // of an earlier release
		return filepath.Dir(filepath.Dir(s.ledger.dir)) == now.Dir
	}
	way, err := filepath.Rel(was.Dir, old.Record.Stored)
	return err == nil && old.Record.Stored != old.Dir && filepath.Join(now.Dir, way) == old.Dir
}
