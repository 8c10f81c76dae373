package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// The batch system makes a new file at a Log's name for every run, so a playback cannot move the old one back there.
// Its renames have records of their own, and it stays a Log under its new name.

// logMoved, a number and an epoch name a symbolic link to the two quoted paths of a rename.
const logMoved = "log-moved-"

// logMove is such a rename.
type logMove struct{ entry, from, to string }

// isLog reports whether a path is that of a Log.
func isLog(j *Journal, name string) bool {
	if _, moved := j.movedLogs.Load(name); moved {
		return true
	}
	if len(j.volumes) == 0 || !job.Exempt(name, j.cfg.Exempt) {
		return false
	}
	_, err := vfs.ReadLink(j.volumes[0].store.Place.FD, logEntry(logDeclared, name))
	return err == nil
}

// moveLog renames a Log. It makes the call, as the record needs its result.
func (p *preparation) moveLog() error {
	j, v, from, to := p.j, p.j.volumes[0], p.from.Path(), p.to.Path()
	if p.e != nil && p.in.Flags == 0 && p.to.File.ID != vfs.Nothing && p.to.File.ID != p.from.File.ID { // the journal keeps a file that is replaced
		if err := errors.Join(p.e.visit(p.to), p.keepRemoved(p.to, false)); err != nil {
			return err
		}
	}
	if !p.answers() || !p.in.Caller.Commit() {
		noteHeldLog(j, from)
		return nil
	}
	err := unix.Renameat2(p.from.Dir.FD, p.from.Name, p.to.Dir.FD, p.to.Name, uint(p.in.Flags))
	if p.res.Answered = true; errors.As(err, &p.res.Errno) {
		return nil
	}
	j.movedLogs.Store(to, true)
	policy, _ := vfs.ReadLink(v.store.Place.FD, logEntry(logDeclared, from))
	_ = unix.Symlinkat(policy, v.store.Place.FD, logEntry(logDeclared, to)) // it may be declared
	v.inEpoch(func(e *epoch) {
		entry := fmt.Sprintf("%s%06d@%d", logMoved, len(logMoves(v.store.Place.Path, 0)), e.store.N)
		if err := unix.Symlinkat(fmt.Sprintf("%q %q", from, to), v.store.Place.FD, entry); err != nil {
			e.store.Warn(vfs.HandleID([]byte(from)), fmt.Sprintf("%s is not moved back: its change could not be recorded: %v", from, err))
		}
	})
	return nil
}

// logMoves returns the renames since an epoch, the newest first.
func logMoves(place string, since job.Epoch) (moves []logMove) {
	entries, _ := os.ReadDir(place) // most places do not exist
	for _, entry := range slices.Backward(entries) {
		var number int
		var e job.Epoch
		if _, err := fmt.Sscanf(entry.Name(), logMoved+"%d@%d", &number, &e); err != nil || e < since {
			continue
		}
		m := logMove{entry: filepath.Join(place, entry.Name())}
		text, _ := os.Readlink(m.entry) // another node may have undone it
		if _, err := fmt.Sscanf(text, "%q %q", &m.from, &m.to); err == nil {
			moves = append(moves, m)
		}
	}
	return moves
}

// UndoLogMoves calls undo for each rename of a Log since an epoch, the newest first, and forgets it. It precedes the
// check for conflicts of a restart; a rollback within a run needs no call.
//
// Expected errors: those of undo.
func UndoLogMoves(c Config, since job.Epoch, undo func(from, to string) error) error {
	for _, place := range c.places() {
		for _, m := range logMoves(place, since) {
			if err := undo(m.from, m.to); err != nil && !vfs.Absent(err) {
				return err
			}
			_ = os.Remove(m.entry) // another node may be quicker
		}
	}
	return nil
}
