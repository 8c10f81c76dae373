package ledger

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// UnderOtherPath returns the step that s was before its directory got another path, or nil. Steps that this
// run has called are others: a script may rename a directory between its steps.
func (s *Step) UnderOtherPath(same func(old *Step) bool) (*Step, error) {
	l := s.Ledger
	var called Calls
	all, err := os.ReadDir(l.Dir)
	if err = errors.Join(err, ReadJSON(filepath.Join(l.Dir, CallsName), &called)); err != nil {
		return nil, err
	}
	for _, e := range all {
		old := &Step{Name: e.Name(), Dir: filepath.Join(l.Dir, e.Name()), Ledger: l}
		if e.IsDir() && called.Steps[old.Name].Run != l.Job.Run && ReadJSON(old.RecordFile(), &old.Record) == nil && same(old) {
			return old, nil
		}
	}
	return nil, nil
}

// Continues reports whether s has the command and the directory of old, but for the path of that directory.
func (s *Step) Continues(old *Step) bool {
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
		return filepath.Dir(filepath.Dir(s.Ledger.Dir)) == now.Dir
	}
	way, err := filepath.Rel(was.Dir, old.Record.Stored)
	return err == nil && old.Record.Stored != old.Dir && filepath.Join(now.Dir, way) == old.Dir
}
