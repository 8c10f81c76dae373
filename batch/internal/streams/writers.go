package streams

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/internal/files/lease"
	"github.com/lampause/lampause/job"
)

// join records in c that the step has opened an output, and reports whether it shares it.
func (s stepOutputs) join(c *ledger.Calls, path string, writes bool) bool {
	l := s.Ledger
	if c.Writers == nil {
		c.Writers = map[string]map[string]ledger.Writer{}
	}
	if c.Writers[path] == nil {
		c.Writers[path] = map[string]ledger.Writer{}
	}
	all := c.Writers[path]
	own := ledger.Writer{Run: l.Job.Run, Writes: writes, Shared: all[s.Name].Shared}
	for name, w := range all {
		if name == s.Name || w.Run != own.Run {
			continue
		}
		if runs, _ := lease.IsHeld(filepath.Join(l.Dir, name, "lock")); runs { // an error: the step is gone
			w.Shared, own.Shared = true, true
			all[name] = w
		}
	}
	all[s.Name] = own
	return own.Shared
}

// beginOwn restores a file of the call to from, unless that is nil. Steps that share the file each
// restore their own version of it; if those disagree, that is a finding.
func (s stepOutputs) beginOwn(ctx context.Context, f file, from *ledger.Mark, writes bool) error {
	restore := func(clash bool) error {
		if clash {
			s.Notes = append(s.Notes, job.Notef(job.NoteOutput, "lines of %s may be missing or be there twice, as concurrent programs write to it (give each a file)", f.path))
		}
		if from == nil {
			return nil
		}
		return s.restore(f, f.copy, from.Written(f.number), clash)
	}
	if s.Ledger.Job.ID == "" { // calls know nothing of each other
		return restore(false)
	}
	return s.Ledger.Update(ctx, func(c *ledger.Calls) error {
		return restore(s.join(c, f.path, writes) && s.clashes(c.Writers[f.path], f, from))
	})
}

// clashes reports whether another step of this run has left a shared file other than it was at from.
func (s stepOutputs) clashes(all map[string]ledger.Writer, f file, from *ledger.Mark) bool {
	opened, written := false, false
	for name, w := range all {
		if name != s.Name && w.Shared && w.Run == s.Ledger.Job.Run {
			opened, written = true, written || w.Writes
		}
	}
	size, err := f.end()
	if !opened || err != nil {
		return opened
	}
	if from == nil { // the others' version may have the lines of its last run
		return len(s.Record.Runs) > 0 && !onlyMessages(f.path, 0, size)
	}
	to := from.Written(f.number)
	both := min(size, to)
	return size < to && written || !onlyMessages(f.path, both, size) || !sameStart(f.path, f.copy, both)
}

// sameStart reports whether two files are known to have the same first n bytes.
func sameStart(a, b string, n int64) bool {
	sum := image.Summer(context.Background(), false)
	x, y := filever.At(a, n, sum), filever.At(b, n, sum)
	return n == 0 || x.Err == nil && y.Err == nil && x.Sum != "" && x.Sum == y.Sum
}

// restore is putBack, but first sets aside what others may have written: with whole all of the file,
// else the part that is cut off, unless that has only messages and lines that the script has repeated.
func (s stepOutputs) restore(f file, copied string, to int64, whole bool) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	known := to
	if s.Record.Status != nil { // the rest of the copy stays, too
		known = st.Size()
	}
	change := aside.Change{Path: f.path, Writer: aside.Job, Do: func() error { return f.putBack(copied, to) }}
	switch size := st.Size(); {
	case whole && size > 0:
		change.Writer = aside.Unknown
	case size > to && !onlyKnown(f.path, to, size, firstLines(copied, known)) && !onlyKnown(f.path, lineStart(f.path, to), size, firstLines(copied, known)):
		change.Writer, change.Ranges = aside.Unknown, []aside.Range{{At: to, End: size}}
	}
	return applyOrName(s.Step, change)
}

// applyOrName makes a change to a log. If lines that may be somebody else's cannot be set aside, the log stays, and is named.
func applyOrName(step *ledger.Step, change aside.Change) error {
	_, err := step.Apply(change)
	if errors.Is(err, aside.ErrUnkept) {
		step.Notes = append(step.Notes, job.Notef(job.NoteOutput, "%s is not rolled back: %v", change.Path, err))
		return nil
	}
	return err
}

// truncate cuts a file that others may append to from size to a length, and reports whether it did. Bytes
// of an unknown writer are cut only if they could be set aside.
//
// Expected errors: *aside.RoomError.
func (s stepOutputs) truncate(path string, size, to int64, by aside.Writer) (bool, error) {
	change := aside.Change{Path: path, Writer: by, Ranges: []aside.Range{{At: to, End: size}}, Do: func() error { return nil }}
	_, err := s.Apply(change)
	if aside.LacksRoom(err) {
		return false, err
	}
	st, failed := os.Stat(path)
	if unchanged := err == nil && failed == nil && st.Size() == size; !unchanged {
		return false, nil
	}
	change.Writer, change.Do = aside.Job, func() error { return os.Truncate(path, to) }
	_, err = s.Apply(change)
	return err == nil, nil
}

// lineStart returns where the line at an offset begins, looking back at most a page.
func lineStart(path string, at int64) int64 {
	f, err := os.Open(path)
	if err != nil {
		return at
	}
	defer f.Close()
	before := make([]byte, min(at, 4096))
	from := at - int64(len(before))
	if _, err := f.ReadAt(before, from); err != nil {
		return at
	}
	return from + int64(bytes.LastIndexByte(before, '\n')+1)
}

// firstLines returns the lines in the first n bytes of a file, up to a megabyte of them.
func firstLines(path string, n int64) map[string]bool {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // only read
	all := map[string]bool{}
	for lines := bufio.NewScanner(io.LimitReader(f, min(n, 1<<20))); lines.Scan(); {
		all[lines.Text()] = true
	}
	return all
}
