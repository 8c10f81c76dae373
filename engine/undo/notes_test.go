package undo

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/journal/witness"
)

// A rollback without a journal is a finding unless it is known that no file can differ.
func TestWithoutJournal(t *testing.T) {
	dir := t.TempDir()
	for name, c := range map[string]struct {
		dir  string
		why  error
		to   Target
		want job.NoteKind
	}{
		"no witness":               {dir, witness.ErrNone, Target{}, job.NoteFile},
		"killed at the checkpoint": {dir, witness.ErrNone, Target{Exact: true}, job.NoteInfo},
		"no such directory":        {dir + "/none", witness.ErrNone, Target{}, job.NoteInfo},
		"journal lost":             {dir, journal.ErrUnknownEpoch, Target{}, job.NoteDirectory},
		"journal of another node":  {dir, journal.ErrUnknownEpoch, Target{Optional: true}, job.NoteInfo},
	} {
		d := Driver{Files: journal.Config{Dirs: []string{c.dir}}, Witness: Absent(c.why)}
		notes, err := d.RollBack(t.Context(), c.to)
		if err != nil || len(notes) != 1 || notes[0].Kind != c.want || !strings.Contains(notes[0].Text, c.dir) || d.Undone(c.dir) {
			t.Errorf("%s: %v, %v; want kind %s", name, notes, err, c.want)
		}
	}
}

// A spare with a directory of its own lacks something only if the job wrote to that of the lost node.
func TestSpareWithoutJournal(t *testing.T) {
	lost, other := t.TempDir(), t.TempDir()
	for name, c := range map[string]struct {
		dir                        string
		fromStart, wrote, optional bool
		want                       job.NoteKind
	}{
		"nothing written":     {other, true, false, false, job.NoteInfo},
		"files stayed behind": {other, true, true, true, job.NoteDirectory},
		"same directory":      {lost, true, false, true, job.NoteDirectory},
		"start not journaled": {other, false, false, false, job.NoteDirectory},
	} {
		old := Driver{Files: journal.Config{Dirs: []string{lost}}, FromStart: c.fromStart}
		old.Witness = func(_ context.Context, o witness.Order) (witness.Answer, error) {
			return witness.Answer{Wrote: c.wrote && o.Epoch == 1}, nil
		}
		_, err1 := old.Begin(t.Context(), 1, 0, nil)
		_, err2 := old.Begin(t.Context(), 2, 0, nil)
		spare := Driver{Files: journal.Config{Dirs: []string{c.dir}}, Witness: Absent(journal.ErrUnknownEpoch)}
		notes, err := spare.RollBack(t.Context(), Target{Epoch: 2, Rebuilds: true, Optional: c.optional})
		notes = append(notes, spare.Inherit(old.Footprint())...)
		if err = errors.Join(err, err1, err2); err != nil || len(notes) != 1 || notes[0].Kind != c.want {
			t.Errorf("%s: %v, %v; want kind %s", name, notes, err, c.want)
		}
	}
}
