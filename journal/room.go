package journal

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// whole is a file whose presence says that a journal lacks no record. Removing it needs no disk space.
const whole = "whole"

func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// withRoom retries do after a full disk, as long as room can be freed.
func (v *volume) withRoom(do func() error) error {
	for {
		err := do()
		if !isFull(err) || !v.space.makeRoom() {
			return err
		}
	}
}

// makeRoom frees what is no longer needed: first discarded files, then epochs before the oldest to
// which the job may return. Such an epoch is only discarded, because half a journal would do harm,
// and the next call removes it. makeRoom returns false if there is nothing to free.
func (s *space) makeRoom() bool {
	gone, _ := list(s.v.place.fd, "trash")
	freed := false
	for _, n := range gone {
		freed = s.v.j.disk.removeAll(s.v.place.fd, "trash/"+n) == nil || freed
	}
	if freed {
		return true
	}
	all, err := s.v.epochs()
	if err != nil || len(all) < 2 || all[0] >= s.v.oldest {
		return false
	}
	s.v.j.recordLoss(all[0], describeRemoval(s.v.place.path)) // a checkpoint outside of the cluster may need it
	return s.v.discard(s.v.place.fd, epochName(all[0])) == nil
}

// nearlyFull reports whether less than a tenth of the disk is left, or of the quota, and that is little.
func (s *space) nearlyFull() bool {
	r := s.room()
	return r.Bytes.Free < min(r.Bytes.All/10, 2*(reserve+aheadBytes))
}

// lose records for the user that a file will not be rolled back. The disk may have no room for the
// record, so this node also reports the loss itself.
func (e *epoch) lose(id fileID, file string, why error) {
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
func (e *epoch) warn(id fileID, text string) {
	e.noteLoss(id, text)
	e.v.j.recordLoss(e.n, text)
	// What is told counts against the next rollback, which does not need the journals before its epoch.
	if !e.v.j.isFallback(e.n) || !e.has(record(losses, id)) {
		e.v.tell(text)
	}
}

func (e *epoch) noteLoss(id fileID, text string) {
	e.mu.Lock()
	e.lost[id] = true // else each call that needs the file would try again
	e.mu.Unlock()
	_ = e.note(record(losses, id), shorten(text))
}

// discard removes the journal of epoch n after its playback. A file that it could not restore is also wrong for
// the previous epoch, which therefore takes over the notes of the playback: a later attempt has to repeat them.
func (e *epoch) discard(n job.Epoch, notes []string) error {
	v := e.v
	all, err := v.epochs()
	if i := slices.Index(all, n); i > 0 {
		err = errors.Join(e.passLosses(all[i-1], notes), passRewrites(v.j.disk, v.place.fd, n, all[i-1]))
	}
	if err != nil {
		return err
	}
	return v.discard(v.place.fd, epochName(n))
}

// passLosses moves the loss records, which needs less room than creating new ones, unless the earlier epoch has the
// whole file. The other notes get new records.
func (e *epoch) passLosses(to job.Epoch, notes []string) error {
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
		if err := e.v.j.disk.rename(e.dir.fd, rec, before.dir.fd, rec, 0); err != nil {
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

// tell keeps a line for the user until the next epoch. A full disk may cause many.
func (v *volume) tell(text string) {
	const most = 1000
	v.j.recordLoss(v.j.currentEpoch(), text)
	v.mu.Lock()
	defer v.mu.Unlock()
	switch n := len(v.losses); {
	case n < most:
		v.losses = append(v.losses, text)
	case n == most:
		v.losses = append(v.losses, v.place.path+": there is more that could not be kept")
	}
}

// advise is tell for a risk that has not made any file differ, as far as is known.
func (v *volume) advise(text string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !slices.Contains(v.losses, text) {
		v.losses = append(v.losses, text)
	}
	if !slices.Contains(v.advice, text) {
		v.advice = append(v.advice, text)
	}
}

// lostNotes is lost with the kind of each line.
func (v *volume) lostNotes() []job.Note {
	notes := job.Notes(job.NoteFile, v.lost()...)
	for i, n := range notes {
		if slices.Contains(v.advice, n.Text) {
			notes[i].Kind = job.NoteInfo
		}
	}
	return notes
}

// loseName gives up a name. From then on a missing record does not prove that a file is new:
// playback removes nothing that it does not know.
func (e *epoch) loseName(s *spot, why error) {
	e.lose(s.dir.id, s.path(), why)
	e.distrust()
}

func (e *epoch) distrust() {
	if err := e.v.j.disk.unlink(e.dir.fd, whole); err != nil && err != unix.ENOENT {
		e.v.tell(fmt.Sprintf("%s: %v", e.dir.path, err))
	}
}

// gone is a directory beside the journals, with a link for the ID of each file that was itself
// given up, not just a copy of its contents. Whatever has such a file's name now is all there is.
const gone = "gone"

func (e *epoch) loseFile(id fileID, file string, why error) {
	e.lose(id, file, why)
	if err := e.v.j.disk.symlink("-", e.v.place.fd, record(gone, id)); err != nil && err != unix.EEXIST {
		e.distrust()
	}
}

// isGone reports whether a file was given up and cannot be recreated.
func (p *player) isGone(id fileID) (bool, error) {
	for _, in := range []struct {
		dir  int
		rec  string
		gone bool
	}{{p.e.v.place.fd, record(gone, id), true}, {p.e.dir.fd, record(files, id), false}, {p.e.dir.fd, record(contents, id), false}} {
		if f, err := look(in.dir, in.rec); err != nil || (f.id != nothing) != in.gone {
			return false, err
		}
	}
	return true, nil
}
