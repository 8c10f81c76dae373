package aside

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// keep stores what a change discards. It returns no item if that is nothing.
func (s *Store) keep(c Change) (_ *Item, err error) {
	from, err := filesys.OpenToRead(c.File, unix.Chmod)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: c.File, Err: err}
	}
	defer from.Close()
	m, err := describe(from, c)
	if err != nil || m.Bytes == 0 {
		return nil, err
	}
	defer func() { err = ExplainFull(err, filepath.Dir(s.Dir), m.Bytes) }()
	if c.Writer != Overruled {
		if s.Room != nil && !s.Exceeds(m.Bytes) && (!c.Removes || !sameDevice(c.File, filepath.Dir(s.Dir))) { // a link takes no room
			if err := s.Room(max(0, m.Bytes-c.Frees)); err != nil {
				return nil, err
			}
		}
		if err := s.reserve(m.Bytes); err != nil {
			return nil, err
		}
	}
	if err := os.Mkdir(s.Dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	it := m.item(s.Dir, strings.ToLower(rand.Text()[:10]))
	if !c.Removes || c.Writer == Other || os.Link(c.File, it.File) != nil {
		err = m.copyTo(it.File, from)
	}
	if err == nil {
		err = m.save(it.File + suffix)
	}
	if err != nil {
		return nil, errors.Join(err, Remove(it))
	}
	return &it, nil
}

func sameDevice(a, b string) bool {
	var sa, sb unix.Stat_t
	return unix.Stat(a, &sa) == nil && unix.Stat(b, &sb) == nil && sa.Dev == sb.Dev
}

// describe finds the data that a change discards; holes need no copy.
func describe(f *os.File, c Change) (manifest, error) {
	st, err := f.Stat()
	if err != nil {
		return manifest{}, err
	}
	m := manifest{Path: []byte(c.Path), Time: time.Now().UTC(), Mode: st.Mode().Perm(), Others: c.Writer != Unknown}
	if c.Ranges == nil {
		c.Ranges = []Range{{0, st.Size()}}
	}
	for i, r := range c.Ranges {
		if i == 0 {
			m.Span.At = r.At
		}
		m.Span.End = min(r.End, st.Size())
		err := filesys.EachExtent(int(f.Fd()), r.At, m.Span.End, func(at, end int64) error {
			m.Data = append(m.Data, Range{at, end})
			m.Bytes += end - at
			return nil
		})
		if err != nil {
			return m, err
		}
	}
	m.Whole = len(c.Ranges) == 1 && m.Span == Range{0, st.Size()}
	return m, nil
}

// copyTo writes the data into a new file, which begins where the span does.
func (m manifest) copyTo(name string, from *os.File) (err error) {
	to, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, m.Mode|0o600)
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, to.Close()); err != nil {
			_ = os.Remove(name) // incomplete
		}
	}()
	for _, r := range m.Data {
		if _, err := from.Seek(r.At, io.SeekStart); err != nil {
			return err
		}
		if _, err := to.Seek(r.At-m.Span.At, io.SeekStart); err != nil {
			return err
		}
		if _, err := io.CopyN(to, from, r.End-r.At); err != nil { // shares blocks where the file system can
			return err
		}
	}
	if err := to.Truncate(m.Span.End - m.Span.At); err != nil || !m.Others {
		return err
	}
	return to.Sync()
}

// save makes the manifest appear whole.
func (m manifest) save(name string) error {
	text, err := json.Marshal(format.Stamp(m))
	if err != nil {
		return err
	}
	return statefile.WriteWhole(name, filepath.Base(name)+".*.new", func(f *os.File) error {
		_, err := f.Write(text)
		return err
	})
}
