package journal

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// whole is a file in a journal that lacks no record. Removing it needs no room on a disk.
const whole = "whole"

func isFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// withRoom repeats what the disk has no room for, while something can be given up for it.
func (v *volume) withRoom(do func() error) error {
	for {
		err := do()
		if !isFull(err) || !v.makeRoom() {
			return err
		}
	}
}

// makeRoom gives up what nobody needs: what was discarded, then epochs before the oldest to
// which the job may return: they are discarded, as half a journal would do harm, and removed
// at the next call. It returns false when there is none.
func (v *volume) makeRoom() bool {
	gone, _ := list(v.place.fd, "trash")
	freed := false
	for _, n := range gone {
		freed = v.j.disk.removeAll(v.place.fd, "trash/"+n) == nil || freed
	}
	if freed {
		return true
	}
	all, err := v.epochs()
	return err == nil && len(all) > 1 && all[0] < v.oldest && v.discard(v.place.fd, epochName(all[0])) == nil
}

// nearlyFull reports whether less than a tenth of the disk is left, or of the quota.
func (v *volume) nearlyFull() bool {
	r := v.room()
	return r.Bytes.Free < r.Bytes.All/10
}

// lose remembers for people what does not go back. The disk may have no room for that, so
// this node tells it, too.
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

// warn has a file named now, and on every way back. No more of it is kept.
func (e *epoch) warn(id fileID, text string) {
	e.v.tell(text)
	e.noteLoss(id, text)
}

func (e *epoch) noteLoss(id fileID, text string) {
	e.remember(record(losses, id)) // else a call that needs the file would try for ever
	_ = e.note(record(losses, id), text[:min(len(text), 1000)])
}

// discard takes the journal of epoch n away when it is played. What it could not put back is
// wrong for the epoch before, too, unless that has all of the file: so that one takes the records.
func (e *epoch) discard(n job.Epoch) error {
	v := e.v
	all, err := v.epochs()
	if i := slices.Index(all, n); i > 0 {
		err = e.passLosses(all[i-1])
	}
	if err != nil {
		return err
	}
	return v.discard(v.place.fd, epochName(n))
}

// passLosses moves the records, which needs less room than new ones. Where there is not even
// that, playback goes on: it has named the file this time.
func (e *epoch) passLosses(to job.Epoch) error {
	ids, err := list(e.dir.fd, losses)
	if err != nil || len(ids) == 0 {
		return err
	}
	before, err := e.v.open(to)
	if err != nil {
		return err
	}
	defer before.close()
	for _, id := range ids {
		rec := record(losses, fileID(id))
		if before.has(rec) || before.hasAll(fileID(id)) {
			continue
		}
		if err := e.v.j.disk.rename(e.dir.fd, rec, before.dir.fd, rec, 0); err != nil && !isFull(err) {
			return err
		}
	}
	return nil
}

// tell keeps a line for people until the next epoch. A full disk may give reason for many.
func (v *volume) tell(text string) {
	const most = 1000
	switch n := len(v.losses); {
	case n < most:
		v.losses = append(v.losses, text)
	case n == most:
		v.losses = append(v.losses, v.place.path+": there is more that could not be kept")
	}
}

// loseName gives up a name. From then on nobody can tell by a missing record that a file is
// new: playback removes nothing that it does not know.
func (e *epoch) loseName(s *spot, why error) {
	e.lose(s.dir.id, s.path(), why)
	e.distrust()
}

func (e *epoch) distrust() {
	if err := e.v.j.disk.unlink(e.dir.fd, whole); err != nil && err != unix.ENOENT {
		e.v.tell(fmt.Sprintf("%s: %v", e.dir.path, err))
	}
}

// gone is a directory beside the journals: links with the IDs of files that were given up
// themselves, not just a copy of what was in them. What has their names now is all there is.
const gone = "gone"

func (e *epoch) loseFile(id fileID, file string, why error) {
	e.lose(id, file, why)
	if err := e.v.j.disk.symlink("-", e.v.place.fd, record(gone, id)); err != nil && err != unix.EEXIST {
		e.distrust()
	}
}

// isGone reports whether a file was given up and cannot be made anew.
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
