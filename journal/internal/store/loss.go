package store

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Whole is a file whose presence says that a journal lacks no record. Removing it needs no disk space.
const Whole = "whole"

// Lose records for the user that a file will not be rolled back. The disk may have no room for the
// record, so this node also reports the loss itself.
func (e *Epoch) Lose(id vfs.ID, file string, why error) {
	var errno unix.Errno
	if errors.As(why, &errno) {
		why = errno
	}
	text := fmt.Sprintf("%s could not be kept: %v", file, why)
	e.noteLoss(id, text) // first: this node may die
	e.dropBlocks(id)
	e.Warn(id, text) // there may be room for the record only now
}

// Warn reports a file now and at every rollback. Nothing more of the file is kept.
func (e *Epoch) Warn(id vfs.ID, text string) {
	e.noteLoss(id, text)
	e.Volume.Losses.RecordLoss(e.N, text)
	// What is told counts against the next rollback, which does not need the journals before its epoch.
	if !e.Volume.Losses.isFallback(e.N) || !e.Has(Record(Losses, id)) {
		e.Volume.Report.Tell(text)
	}
}

func (e *Epoch) noteLoss(id vfs.ID, text string) {
	e.mu.Lock()
	e.lost[id] = true // else each call that needs the file would try again
	e.mu.Unlock()
	_ = e.Note(Record(Losses, id), shorten(text))
}

// PassLosses moves the loss records, which needs less room than creating new ones, unless the earlier epoch has the
// whole file. The other notes get new records.
func (e *Epoch) PassLosses(to job.Epoch, notes []string) error {
	lost, err := e.Table.List(Losses)
	if err != nil || len(lost)+len(notes) == 0 {
		return err
	}
	before, err := e.Volume.Open(to)
	if err != nil {
		return err
	}
	defer before.Close()
	recorded := map[string]bool{}
	for id, text := range lost {
		recorded[text] = true
		rec := Record(Losses, vfs.ID(id))
		if before.Has(rec) || before.HasAll(vfs.ID(id)) {
			continue
		}
		if err := e.Volume.Disk.Rename(e.Dir.FD, rec, before.Dir.FD, rec, 0); err != nil {
			return err
		}
	}
	for _, text := range notes {
		if recorded[text] {
			continue
		}
		if err := before.NoteDoubt(text); err != nil {
			return err
		}
	}
	return nil
}

// LoseName gives up a name. From then on a missing record does not prove that a file is new:
// playback removes nothing that it does not know.
func (e *Epoch) LoseName(s *vfs.Entry, why error) {
	e.Lose(s.Dir.ID, s.Path(), why)
	e.distrust()
}

func (e *Epoch) distrust() {
	if err := e.Volume.Disk.Unlink(e.Dir.FD, Whole); err != nil && !errors.Is(err, unix.ENOENT) {
		e.Volume.Report.Tell(fmt.Sprintf("%s: %v", e.Dir.Path, err))
	}
}

// Gone is a directory beside the journals, with a link for the ID of each file that was itself
// given up, not just a copy of its contents. Whatever has such a file's name now is all there is.
const Gone = "gone"

// LoseFile is Lose for a file that is itself given up, not just a copy of its contents.
func (e *Epoch) LoseFile(id vfs.ID, file string, why error) {
	e.Lose(id, file, why)
	if err := e.Volume.Disk.Symlink("-", e.Volume.Place.FD, Record(Gone, id)); err != nil && !errors.Is(err, unix.EEXIST) {
		e.distrust()
	}
}

// InDoubt begins the record in losses of a file that could not be read at the epoch. Its length is
// restored, and nothing shows whether more has changed.
const InDoubt = "? "

// NoteDoubt has each rollback report a line that is about no known file.
func (e *Epoch) NoteDoubt(text string) error {
	return e.Note(Record(Losses, vfs.HandleID([]byte(text))), shorten(text))
}
