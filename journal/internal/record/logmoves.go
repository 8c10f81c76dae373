package record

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

// Entries beside the epochs, each followed by a digest of a Log's path. All are symbolic links.
const (
	LogDeclared = "log-"         // to its LogPolicy
	LogByName   = "log-by-name-" // exists once the job has opened the file for writing
	LogLength   = "log-length-"  // and an epoch: to the length before the first such write since, and the path
	LogCut      = "log-cut-"     // to the length that the latest rollback has left, and its claim
)

// The batch system makes a new file at a Log's name for every run, so a playback cannot move the old one back there.
// Its renames have records of their own, and it stays a Log under its new name.

// logMoved, a number and an epoch name a symbolic link to the two quoted paths of a rename.
const logMoved = "log-moved-"

// logMove is such a rename.
type logMove struct{ Entry, From, To string }

// isLog reports whether a path is that of a Log.
func isLog(j *Recorder, name string) bool {
	if _, moved := j.movedLogs.Load(name); moved {
		return true
	}
	if len(j.Volumes) == 0 || !job.Exempt(name, j.Config.Exempt) {
		return false
	}
	_, err := vfs.ReadLink(j.Volumes[0].Store.Place.FD, LogEntry(LogDeclared, name))
	return err == nil
}

// moveLog renames a Log. It makes the call, as the record needs its result.
func (p *preparation) moveLog() error {
	j, v, from, to := p.j, p.j.Volumes[0], p.from.Path(), p.to.Path()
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
	policy, _ := vfs.ReadLink(v.Store.Place.FD, LogEntry(LogDeclared, from))
	_ = unix.Symlinkat(policy, v.Store.Place.FD, LogEntry(LogDeclared, to)) // it may be declared
	v.InEpoch(func(e *Epoch) {
		entry := fmt.Sprintf("%s%06d@%d", logMoved, len(LogMoves(v.Store.Place.Path, 0)), e.Store.N)
		if err := unix.Symlinkat(fmt.Sprintf("%q %q", from, to), v.Store.Place.FD, entry); err != nil {
			e.Store.Warn(vfs.HandleID([]byte(from)), fmt.Sprintf("%s is not moved back: its change could not be recorded: %v", from, err))
		}
	})
	return nil
}

// LogMoves returns the renames since an epoch, the newest first.
func LogMoves(place string, since job.Epoch) (moves []logMove) {
	entries, _ := os.ReadDir(place) // most places do not exist
	for _, entry := range slices.Backward(entries) {
		var number int
		var e job.Epoch
		if _, err := fmt.Sscanf(entry.Name(), logMoved+"%d@%d", &number, &e); err != nil || e < since {
			continue
		}
		m := logMove{Entry: filepath.Join(place, entry.Name())}
		text, _ := os.Readlink(m.Entry) // another node may have undone it
		if _, err := fmt.Sscanf(text, "%q %q", &m.From, &m.To); err == nil {
			moves = append(moves, m)
		}
	}
	return moves
}

// LogEntry returns the name of an entry of one kind for the log at path.
func LogEntry(kind, path string) string { return kind + string(vfs.HandleID([]byte(path))) }

// noteHeldLog records that the job can write to a file, if that is a Log. The caller holds Recorder.mu.
func noteHeldLog(j *Recorder, name string) {
	if !isLog(j, name) {
		return
	}
	v := j.Volumes[0]
	v.InEpoch(func(e *Epoch) {
		if !e.outside.MarkOutput(name) {
			return
		}
		for entry, text := range map[string]string{LogEntry(LogByName, name): "-", LengthEntry(name, e.Store.N): LengthText(name)} {
			if err := unix.Symlinkat(text, v.Store.Place.FD, entry); err != nil && !errors.Is(err, unix.EEXIST) {
				e.Store.Warn(vfs.HandleID([]byte(name)), fmt.Sprintf("%s is not rolled back: its change could not be recorded: %v", name, err))
			}
		}
	})
}

// LengthEntry returns the name of the entry with the length of a log at an epoch.
func LengthEntry(path string, e job.Epoch) string {
	return fmt.Sprint(LogEntry(LogLength, path), "@", int64(e))
}

// LengthText returns the target of that entry, for the present length.
func LengthText(path string) string {
	var st unix.Stat_t
	if fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err == nil { // that asks a file server
		_ = unix.Fstat(fd, &st)
		unix.Close(fd)
	}
	return fmt.Sprint(st.Size, " ", path)
}
