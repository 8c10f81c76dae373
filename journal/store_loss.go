package journal

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// whole is a file whose presence says that a journal lacks no record. Removing it needs no disk space.
const whole = "whole"

// lose records for the user that a file will not be rolled back. The disk may have no room for the
// record, so this node also reports the loss itself.
func (e *diskEpoch) lose(id fileID, file string, why error) {
	var errno unix.Errno
	if errors.As(why, &errno) {
		why = errno
	}
	text := fmt.Sprintf("%s could not be kept: %v", file, why)
	e.noteLoss(id, text) // first: this node may die
	e.dropBlocks(id)
	e.warn(id, text) // there may be room for the record only now
}

// warn reports a file now and at every rollback. Nothing more of the file is kept.
func (e *diskEpoch) warn(id fileID, text string) {
	e.noteLoss(id, text)
	e.v.tracker.recordLoss(e.n, text)
	// What is told counts against the next rollback, which does not need the journals before its epoch.
	if !e.v.tracker.isFallback(e.n) || !e.has(record(losses, id)) {
		e.v.report.tell(text)
	}
}

func (e *diskEpoch) noteLoss(id fileID, text string) {
	e.mu.Lock()
	e.lost[id] = true // else each call that needs the file would try again
	e.mu.Unlock()
	_ = e.note(record(losses, id), shorten(text))
}

// passLosses moves the loss records, which needs less room than creating new ones, unless the earlier epoch has the
// whole file. The other notes get new records.
func (e *diskEpoch) passLosses(to job.Epoch, notes []string) error {
	lost, err := e.table.List(losses)
	if err != nil || len(lost)+len(notes) == 0 {
		return err
	}
	before, err := e.v.open(to)
	if err != nil {
		return err
	}
	defer before.close()
	recorded := map[string]bool{}
	for id, text := range lost {
		recorded[text] = true
		rec := record(losses, fileID(id))
		if before.has(rec) || before.hasAll(fileID(id)) {
			continue
		}
		if err := e.v.disk.rename(e.dir.fd, rec, before.dir.fd, rec, 0); err != nil {
			return err
		}
	}
	for _, text := range notes {
		if recorded[text] {
			continue
		}
		if err := before.note(record(losses, handleID([]byte(text))), shorten(text)); err != nil {
			return err
		}
	}
	return nil
}

// loseName gives up a name. From then on a missing record does not prove that a file is new:
// playback removes nothing that it does not know.
func (e *diskEpoch) loseName(s *dirEntry, why error) {
	e.lose(s.dir.id, s.path(), why)
	e.distrust()
}

func (e *diskEpoch) distrust() {
	if err := e.v.disk.unlink(e.dir.fd, whole); err != nil && err != unix.ENOENT {
		e.v.report.tell(fmt.Sprintf("%s: %v", e.dir.path, err))
	}
}

// gone is a directory beside the journals, with a link for the ID of each file that was itself
// given up, not just a copy of its contents. Whatever has such a file's name now is all there is.
const gone = "gone"

// loseFile is Lose for a file that is itself given up, not just a copy of its contents.
func (e *diskEpoch) loseFile(id fileID, file string, why error) {
	e.lose(id, file, why)
	if err := e.v.disk.symlink("-", e.v.place.fd, record(gone, id)); err != nil && err != unix.EEXIST {
		e.distrust()
	}
}

// inDoubt begins the record in losses of a file that could not be read at the epoch. Its length is
// restored, and nothing shows whether more has changed.
const inDoubt = "? "
