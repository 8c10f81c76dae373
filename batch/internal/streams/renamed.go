package streams

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// followRename has the log continue in the file that it was renamed to, and undoes the opening of its first name.
func (t *Streams) followRename(l *log, was ledger.LogMark) error {
	flags := os.O_WRONLY | os.O_CREATE
	if l.appends {
		flags |= os.O_APPEND
	}
	target := cmp.Or(was.Path, l.copy+".removed")
	to, err := os.OpenFile(target, flags, 0o666)
	if errors.Is(err, fs.ErrNotExist) { // its directory is gone
		return nil
	}
	if err != nil {
		return err
	}
	defer to.Close()
	if was.Path == "" {
		defer os.Remove(target)
	}
	if sameEnd(to, l.File) {
		return nil
	}
	if err := t.restoreGiven(l, was); err != nil {
		return err
	}
	moved := []*os.File{l.File}
	if l.number == 1 && sameEnd(t.own[2], l.File) {
		moved = append(moved, t.own[2])
	}
	for _, f := range moved { // lam's own messages follow
		err = errors.Join(err, unix.Dup3(int(to.Fd()), int(f.Fd()), 0))
	}
	l.path = target
	return err
}

// restoreGiven puts back what was at the first name of a renamed log.
func (t *Streams) restoreGiven(l *log, was ledger.LogMark) error {
	switch r, size := was.Replacement, sizeOf(l.File); {
	case l.shared && l.path == was.Given && (size > 0 || r != nil):
		if now := (ledger.ReaderLog{Bytes: size, Sum: endSum(l.path, size)}); !t.Config.Exact && (r == nil || *r != now) {
			t.note(job.NoteOutput, "%s has changed since the checkpoint, and is not rolled back, as others may write to it", l.path)
		}
		return nil
	case r == nil || l.path != was.Given:
		change := aside.Change{Path: l.path, Removes: true, Writer: aside.Job, Do: func() error { return os.Remove(l.path) }}
		if !onlyKnown(l.path, 0, size, firstLines(l.copy, l.copied)) {
			change.Writer = aside.Unknown
		}
		return applyOrName(t.step.Step, change)
	case endSum(l.replacementCopy(), r.Bytes) != r.Sum:
		t.step.Notes = append(t.step.Notes, job.Notef(job.NoteOutput, "%s was emptied for this run, and its copy is of a later checkpoint", l.path))
		return nil
	default:
		return t.step.restore(l.file, l.replacementCopy(), r.Bytes, false)
	}
}

func (l *log) replacementCopy() string { return l.copy + ".replacement" }

// keepReplacement copies a file that has taken the log's first name, as after sed -i. The next run empties it.
func (l *log) keepReplacement(m ledger.LogMark) error {
	if m.Replacement == nil || l.shared {
		return nil
	}
	f, err := os.Open(m.Given)
	if err != nil {
		return err
	}
	defer f.Close()
	return writeAt(l.replacementCopy(), 0, io.NewSectionReader(f, 0, m.Replacement.Bytes))
}

// moveToAlias puts the log of a job that resumes another where the script expects it, and leaves a link at its own
// name. The earlier file gets a number, if it has lines that this one lacks.
func (t *Streams) moveToAlias(l *log, was ledger.LogMark) {
	alias, own := l.state.Alias, l.path
	if alias == "" || alias == own || own != l.state.Given {
		return
	}
	text := "the output of the resumed job continues in " + alias
	var err error
	if old, missing := os.Stat(alias); missing == nil && !(t.Config.Exact && l.refilled && endSum(alias, was.Size) == was.Sum && onlyMessages(alias, was.Size, old.Size())) {
		kept := alias + ".1"
		for n := 2; unix.Access(kept, unix.F_OK) == nil; n++ {
			kept = fmt.Sprint(alias, ".", n)
		}
		text, err = text+"; the file that the earlier job has left is kept as "+filepath.Base(kept), os.Rename(alias, kept)
	}
	if err == nil && l.refilled && os.Rename(own, alias) == nil {
		l.path, l.state.Given = alias, alias
		way, _ := filepath.Rel(filepath.Dir(own), alias) // both are absolute
		err = os.Symlink(way, own)
	} else if err == nil { // it is on another file system, or has the lines of others
		_ = os.Remove(alias) // its lines are in the copy
		err, l.state.Alias = os.Symlink(own, alias), ""
	}
	if err != nil {
		t.note(job.NoteOutput, "%s, which the script takes for its output, does not continue: %v", alias, err)
	} else {
		t.note(job.NoteInfo, "%s", text)
	}
}

// UndoMoves takes back the renames of logs since an epoch, before the streams are opened. A file that this run has
// at the old name gets the contents instead.
func UndoMoves(step *ledger.Step, since job.Epoch, own Stdio) error {
	return journal.UndoLogMoves(step.Record.Files, since, func(from, to string) error {
		moved, err := os.Open(to)
		if err != nil {
			return err
		}
		defer moved.Close()
		at := slices.IndexFunc(own[:], func(f *os.File) bool { return host.Target(os.Getpid(), int(f.Fd())) == from })
		if host.HasBytes(from) {
			if _, err := step.Apply(aside.Change{Path: from, Do: func() error { return os.Truncate(from, 0) }}); err != nil {
				return err
			}
		}
		if at <= 0 {
			return os.Rename(to, from)
		}
		if err = writeAt(from, 0, io.NewSectionReader(moved, 0, sizeOf(moved))); err == nil { // others may have changed it
			err = applyOrName(step, aside.Change{Path: to, Removes: true, Do: func() error { return os.Remove(to) }})
		}
		return err
	})
}
