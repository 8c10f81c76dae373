package streams

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/ledger"
)

// This file brings back the copies of output that somebody has removed from the directory of a running job.

func sizeAt(path string) int64 {
	st, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return st.Size()
}

// recopy writes the copy of a log again from the log, if that holds just the recorded history.
func (l *log) recopy() error {
	size := l.state.Size
	if l.copied-l.state.From != size || l.sum(size) != l.state.Sum {
		return fs.ErrNotExist
	}
	return writeAt(l.copy, l.state.From, io.NewSectionReader(l.reader, 0, size))
}

// recopyStarts writes the lines that the script's outputs had before the program began into their copies again. Beside
// a pipe the outputs go back to there, and no checkpoint marks them.
func (s stepOutputs) recopyStarts(ctx context.Context) (err error) {
	l := s.Ledger
	for _, out := range l.Job.Outputs {
		key := l.Job.OutputKey(out.Path)
		start := min(s.Record.Start[key], sizeAt(out.Path))
		if sizeAt(l.CopyOf(key)) >= start {
			continue
		}
		err = errors.Join(err, l.Update(ctx, func(c *ledger.Calls) error {
			have, want := sizeAt(l.CopyOf(key)), min(c.Outputs[key].Copied, sizeAt(out.Path))
			if have >= want {
				return nil
			}
			return file{path: out.Path}.copyTo(l.CopyOf(key), have, want)
		}))
	}
	return err
}

// relink copies an open file to its name if that is gone, and has f refer to the copy. Nobody may write to f meanwhile.
func relink(f *os.File) error {
	if _, err := os.Stat(f.Name()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	st, err := f.Stat()
	if err != nil {
		return err
	}
	again, err := os.OpenFile(f.Name(), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer again.Close()
	if _, err = io.Copy(again, io.NewSectionReader(f, 0, st.Size())); err == nil {
		err = unix.Dup3(int(again.Fd()), int(f.Fd()), unix.O_CLOEXEC)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

func (a *Appends) relink() {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.file != nil {
		_ = relink(a.file) //nolint:errcheck // the next run takes the writers for unknown
	}
}
