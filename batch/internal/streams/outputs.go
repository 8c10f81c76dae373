package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/files/aside"
)

// owner says to whom an output file belongs, and so what may be done to it.
type owner int

const (
	others   owner = iota // opened with >>: the lines after ours may be from others
	ofScript              // the batch system opened it for the script
	ofCall                // opened with > for this call, and empty by then
)

// file is a regular file that a program or its script writes to.
type file struct {
	*os.File
	path    string
	appends bool // every write goes to its end, whoever makes it
	owner   owner
	number  int    // of the descriptor
	copy    string // of a file of the call, or of a log
	start   int64  // where its bytes begin in the copy
}

// regular returns f as a file with a name; ok is false for everything else.
func regular(f *os.File, script []system.Output) (_ file, ok bool, err error) {
	st, err := f.Stat()
	if err != nil || !st.Mode().IsRegular() {
		return file{}, false, err
	}
	flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
	if err != nil {
		return file{}, false, fmt.Errorf("standard output: %w", err)
	}
	path, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
	if err != nil {
		return file{}, false, err
	}
	again, err := os.Stat(path)
	if err != nil || !os.SameFile(st, again) {
		return file{}, false, nil //nolint:nilerr // deleted or covered: the next run cannot find it either
	}
	out := file{File: f, path: path, appends: flags&unix.O_APPEND != 0}
	switch {
	case slices.ContainsFunc(script, func(o system.Output) bool { return o.Path == path }):
		out.owner = ofScript
	case !out.appends:
		out.owner = ofCall
	}
	return out, true, nil
}

// end is where the next byte goes.
func (f file) end() (int64, error) {
	if !f.appends {
		return f.Seek(0, io.SeekCurrent)
	}
	st, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return st.Size(), nil
}

// putBack restores the first to bytes of the file from a copy and cuts off the rest.
func (f file) putBack(copied string, to int64) error {
	if to > 0 { // else there may be no copy
		if err := f.fill(copied, to); err != nil {
			return aside.ExplainFull(err, filepath.Dir(f.path), to)
		}
	}
	if err := f.Truncate(to); err != nil || f.appends {
		return err
	}
	_, err := f.Seek(to, io.SeekStart)
	return err
}

// fill writes the first to bytes of a copy into the file, through an offset of its own.
func (f file) fill(copied string, to int64) error {
	src, err := os.Open(copied)
	if err != nil {
		return err
	}
	defer src.Close() // read only
	dst, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	n, err := io.Copy(dst, io.NewSectionReader(src, f.start, to))
	if err == nil && n < to {
		err = fmt.Errorf("%s: %w", copied, io.ErrUnexpectedEOF)
	}
	return errors.Join(err, dst.Close())
}

// copyTo brings a copy of the first to bytes of the file up to date, durably; the copy already has the bytes
// below from.
func (f file) copyTo(copied string, from, to int64) error {
	src, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer src.Close() // read only
	dst, err := os.OpenFile(copied, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err1 := src.Seek(from, io.SeekStart)
	_, err2 := dst.Seek(from, io.SeekStart)
	if err = errors.Join(err1, err2); err == nil {
		if _, err = io.CopyN(dst, src, to-from); err != nil {
			err = errors.Join(err, dst.Truncate(from)) // a part is of no use, and may have filled the disk
		}
	}
	if err = errors.Join(err, dst.Sync(), dst.Close()); err != nil {
		return fmt.Errorf("keep a copy of %s: %w", f.path, err)
	}
	return nil
}

// cut removes from a copy what came after a mark, or all of it.
func cut(copied string, m *ledger.Mark, number int) error {
	to := int64(0)
	if m != nil {
		to = m.Written(number)
	}
	if err := os.Truncate(copied, to); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// keepOwn brings the copy of a file of the call up to date.
func (f file) keepOwn(to int64) error {
	from := int64(0)
	if st, err := os.Stat(f.copy); err == nil {
		from = min(st.Size(), to)
	}
	if err := checkBudget(f.copy, from, to); err != nil {
		return err
	}
	return f.copyTo(f.copy, from, to)
}

// stepOutputs restores the output files of a step.
type stepOutputs struct{ *ledger.Step }

// begin restores an output of the script, unless a program of this run already writes to it. If writes is
// true, it records that a program writes to it from now on. With again the file is restored to where it was
// when the program began, otherwise to the newest mark.
func (t *Streams) begin(ctx context.Context, f file, from *ledger.Mark, again, writes bool) error {
	s := t.step
	l, key := s.Ledger, s.Ledger.Job.OutputKey(f.path)
	return l.Update(ctx, func(c *ledger.Calls) error {
		o, known := c.Outputs[key]
		start, began := s.Record.Start[key]
		alone := (f.number != 0 || again) && !s.join(c, key, writes)
		// A new program comes after what the script has written since an earlier call
		// of this run put the file back: that stays.
		if known && o.Run != l.Job.Run && (began || o.Back != l.Job.Run) {
			before, to := o, o.Bytes
			switch own := from.Length(key); {
			case again && began:
				to = start
			case from == nil && began && alone && o.By == s.Name:
				to = min(to, start) // its checkpoints were discarded
			case own > 0 && own < o.Bytes && o.By == s.Name:
				to = own // an older image than the newest, with no other writer's lines after it
			}
			o.Bytes, o.Copied = to, min(o.Copied, to)
			if err := (scriptOutput{t, f}).restore(o, before.Copied, again); err != nil {
				return fmt.Errorf("put %s back to where it was: %w", f.path, err)
			}
			if !writes { // what came after the mark is not written again
				o = before
			}
			o.Back = l.Job.Run
			c.Outputs[key] = o
		}
		if !writes {
			return nil
		}
		at, err := f.end()
		if err != nil {
			return err
		}
		s.beganAt(key, at)
		return s.mark(c, f, at)
	})
}

// beganAt records where an output was when the program first began. The caller saves the record.
func (s stepOutputs) beganAt(path string, at int64) {
	if s.Record.Start == nil {
		s.Record.Start = map[string]int64{}
	}
	if _, began := s.Record.Start[path]; !began {
		s.Record.Start[path] = at
	}
}

// mark notes in c that f is to be put back to a length of at bytes. The caller writes
// c.
func (s stepOutputs) mark(c *ledger.Calls, f file, at int64) error {
	l := s.Ledger
	key := l.Job.OutputKey(f.path)
	o := c.Outputs[key]
	if o.Run == l.Job.Run && o.Bytes > at {
		return nil // another program has set a later mark
	}
	o.Copied = min(o.Copied, sizeAt(l.CopyOf(key))) // it may have been removed
	if at > o.Copied {
		if err := f.copyTo(l.CopyOf(key), o.Copied, at); err != nil {
			return err
		}
		o.Copied = at
	}
	if c.Outputs == nil {
		c.Outputs = map[string]ledger.Output{}
	}
	o.Run, o.By, o.Bytes = l.Job.Run, s.Name, at
	c.Outputs[key] = o
	return nil
}
