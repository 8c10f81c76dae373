package batch

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/job"
)

// writer is a step's use of an output file.
type writer struct {
	Run    string `json:"run"`    // the last one in which it opened the file
	Writes bool   `json:"writes"` // its program had not ended before that run
	Shared bool   `json:"shared"` // another step has had the file at the same time, in any run
}

// join records in c that the step has opened an output, and reports whether it shares it.
func (s *Step) join(c *calls, path string, writes bool) bool {
	l := s.ledger
	if c.Writers == nil {
		c.Writers = map[string]map[string]writer{}
	}
	if c.Writers[path] == nil {
		c.Writers[path] = map[string]writer{}
	}
	all := c.Writers[path]
	own := writer{Run: l.job.Run, Writes: writes, Shared: all[s.Name].Shared}
	for name, w := range all {
		if name == s.Name || w.Run != own.Run {
			continue
		}
		if runs, _ := statefile.IsLocked(filepath.Join(l.dir, name, "lock")); runs { // an error: the step is gone
			w.Shared, own.Shared = true, true
			all[name] = w
		}
	}
	all[s.Name] = own
	return own.Shared
}

// beginOwn restores a file of the call to from, unless that is nil. Steps that share the file each
// restore their own version of it; if those disagree, that is a finding.
func (s *Step) beginOwn(ctx context.Context, f file, from *Mark, writes bool) error {
	restore := func(clash bool) error {
		if clash {
			s.notes = append(s.notes, job.Notef(job.NoteOutput, "lines of %s may be missing or be there twice, as concurrent programs write to it (give each a file)", f.path))
		}
		if from == nil {
			return nil
		}
		return s.restore(f, f.copy, from.written(f.number), clash)
	}
	if s.ledger.job.ID == "" { // calls know nothing of each other
		return restore(false)
	}
	return s.ledger.update(ctx, func(c *calls) error {
		return restore(s.join(c, f.path, writes) && s.clashes(c.Writers[f.path], f, from))
	})
}

// clashes reports whether another step of this run has left a shared file other than it was at from.
func (s *Step) clashes(all map[string]writer, f file, from *Mark) bool {
	opened, written := false, false
	for name, w := range all {
		if name != s.Name && w.Shared && w.Run == s.ledger.job.Run {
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
	to := from.written(f.number)
	both := min(size, to)
	return size < to && written || !onlyMessages(f.path, both, size) || prefixSum(f.path, both) != prefixSum(f.copy, both)
}

// prefixSum returns a checksum of the first n bytes of a file, as far as they can be read.
func prefixSum(path string, n int64) string {
	h := sha256.New()
	if f, err := os.Open(path); err == nil {
		_, _ = io.CopyN(h, f, n) //nolint:errcheck // the sum differs then
		_ = f.Close()            // only read
	}
	return string(h.Sum(nil))
}

// restore is putBack, but first sets aside what others may have written: with whole all of the file,
// else the part that is cut off, unless that has only messages and lines that the script has repeated.
func (s *Step) restore(f file, copied string, to int64, whole bool) error {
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
	out, err := s.apply(change)
	if out.Unkept != nil {
		s.notes = append(s.notes, job.Notef(job.NoteInfo, "%s: lines were discarded without a copy: %v", f.path, out.Unkept))
	}
	return err
}

// truncate cuts a file that others may append to from size to a length, and reports whether it did. Bytes
// of an unknown writer are cut only if they could be set aside.
func (s *Step) truncate(path string, size, to int64, by aside.Writer) bool {
	change := aside.Change{Path: path, Writer: by, Ranges: []aside.Range{{At: to, End: size}}, Do: func() error { return nil }}
	if out, err := s.apply(change); err != nil || out.Unkept != nil {
		return false
	}
	if st, err := os.Stat(path); err != nil || st.Size() != size {
		return false
	}
	change.Writer, change.Do = aside.Job, func() error { return os.Truncate(path, to) }
	_, err := s.apply(change)
	return err == nil
}

// apply makes a change to an output, and notes what it has set aside.
func (s *Step) apply(change aside.Change) (aside.Outcome, error) {
	key := sha256.Sum256([]byte(s.Dir))
	store := aside.Store{Dir: filepath.Join(filepath.Dir(change.Path), aside.Prefix+hex.EncodeToString(key[:8])), Limit: s.Record.Files.AsideLimit}
	out, err := store.Apply(change)
	if out.Item != nil {
		s.notes = append(s.notes, job.Notef(job.NoteInfo, "%s: discarded lines were set aside in %s", change.Path, out.Item.File))
		if !slices.Contains(s.Record.Aside, store.Dir) {
			s.Record.Aside = append(s.Record.Aside, store.Dir)
		}
	}
	return out, err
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
