package journal

import (
	"bytes"
	"cmp"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/aside"
	"github.com/lampause/lampause/internal/kernel/filesys"
)

// savedContents compares files with the copies, blocks and samples in the journal of an epoch, and writes those back.
type savedContents struct {
	e        *diskEpoch
	disk     disk
	canceled func() error                     // as context.Context.Err
	note     func(format string, args ...any) // names a file that stays wrong
}

// restoreContents puts back what is in a file. A copy may be newer than the blocks.
func (sc savedContents) restoreContents(d folder, name string, id fileID, a attributes) error {
	b, err := fresh(sc.e.dir.fd, record(blocks, id))
	if err == unix.ENOENT || err == nil && b.Size == 0 {
		return sc.restoreCopy(d, name, id, a)
	}
	if err != nil {
		return err
	}
	c, err := sc.e.dir.look(record(contents, id))
	if err == nil && c.id != nothing {
		err = sc.restoreCopy(d, name, id, a)
	}
	if err != nil {
		return err
	}
	return sc.restoreBlocks(d, name, id, a)
}

// restoreCopy writes what differs from the copy into the file, and cuts what was added.
func (sc savedContents) restoreCopy(d folder, name string, id fileID, a attributes) error {
	old, err := sc.disk.openToRead(in(sc.e.dir.fd, record(contents, id)))
	if err != nil && err != unix.ENOENT {
		return err
	}
	if old != nil {
		defer func() { _ = old.Close() }()
	}
	var st unix.Stat_t
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if old == nil && st.Size == a.size {
		return nil
	}
	f, err := sc.openToChange(d, name, st.Mode)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if old == nil {
		if st.Size < a.size {
			sc.note("%s is shorter than it was", path.Join(d.path, name))
			return nil
		}
		return sc.disk.do("truncate", func() error { return f.Truncate(a.size) })
	}
	sc.e.v.forgetContents(f)
	sc.e.v.forgetContents(old)
	return sc.disk.do("write", func() error {
		if unix.IoctlFileClone(int(f.Fd()), int(old.Fd())) != nil {
			if err := copyDiffering(f, old, a.size); err != nil {
				return err
			}
		}
		return f.Truncate(a.size)
	})
}

func (sc savedContents) openToChange(d folder, name string, mode uint32) (*os.File, error) {
	open := func() (int, error) {
		return unix.Openat(d.fd, name, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	}
	fd, err := open()
	if err == unix.EACCES {
		if err := sc.disk.chmod(d.fd, name, mode&0o7777|0o600); err != nil { // restore sets it right
			return nil, err
		}
		fd, err = open()
	}
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// restoreBlocks writes the blocks that were kept into a file, and gives it its length.
func (sc savedContents) restoreBlocks(d folder, name string, id fileID, a attributes) error {
	from, err := sc.disk.openToRead(in(sc.e.dir.fd, record(blocks, id)))
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	var st unix.Stat_t
	if err := unix.Fstatat(d.fd, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	f, err := sc.openToChange(d, name, st.Mode)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	sc.e.v.forgetContents(f)
	sc.e.v.forgetContents(from)
	old := blockFile{File: from, block: sc.e.v.block}
	gap, err := sc.putBlocks(f, old, a.size)
	if err != nil {
		return err
	}
	if st.Size < gap {
		sc.note("%s is shorter than it was", path.Join(d.path, name))
		return nil
	}
	if err := sc.disk.truncate(f, a.size); err != nil {
		return err
	}
	return sc.e.v.send(f)
}

// putBlocks writes the kept blocks back, and returns the end of the last block that was not kept.
func (sc savedContents) putBlocks(to *os.File, old blockFile, size int64) (gap int64, err error) {
	was, is := make([]byte, old.block), make([]byte, old.block)
	for i := int64(0); i*old.block < size; {
		marks, err := old.marks(i, (size-1)/old.block+1)
		if err != nil {
			return 0, err
		}
		for _, m := range marks {
			at := i * old.block
			n := min(old.block, size-at)
			if m == unchanged {
				gap = at + n
			} else if err := sc.putBlock(to, old, i, m, was[:n], is[:n]); err != nil {
				return 0, err
			}
			i++
		}
	}
	return gap, nil
}

// putBlock writes a block only if it differs, to save disk I/O. was and is are buffers of its length.
func (sc savedContents) putBlock(to *os.File, old blockFile, i int64, mark byte, was, is []byte) (err error) {
	switch clear(was); mark {
	case copied:
		_, err = old.ReadAt(was, old.data(i))
	case zeros:
	default:
		err = errRecord
	}
	at := i * old.block
	if err = cmp.Or(err, sc.canceled(), readPadded(to, is, at)); err != nil || bytes.Equal(was, is) {
		return err
	}
	if mark == zeros {
		return sc.disk.do("write", func() error { return filesys.ZeroRange(int(to.Fd()), at, at+int64(len(was))) })
	}
	return sc.disk.write(to, was, at)
}

// compare adds a note if the samples of a file show that it was overwritten.
func (sc savedContents) compare(d folder, name string, id fileID, a attributes) error {
	if isSilly(name) || below(d.path, sc.e.v.place.path) {
		return nil // it had no name at the epoch: the journal that gives it one decides
	}
	text, err := readLink(sc.e.dir.fd, record(samples, id))
	if err == unix.ENOENT {
		return nil
	}
	if err != nil {
		return err
	}
	f, err := sc.disk.openToRead(in(d.fd, name))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	was, is := strings.Fields(text), strings.Fields(samplesOf(f, a.size, 0))
	if len(was) != len(is) {
		return errRecord
	}
	if !slices.EqualFunc(was, is, func(a, b string) bool { return a == "-" || a == b }) {
		sc.note("%s/%s stays as it is: it was changed in place, and is too large to be kept", d.path, name)
	} else if strings.Trim(text, "- ") == "" {
		sc.note("%s/%s stays as it is: it could not be read at the checkpoint, and may have been changed in place", d.path, name)
	}
	return nil
}

// discarded returns the parts of a file that restoreContents will overwrite or cut off.
func (sc savedContents) discarded(name string, id fileID, size int64) (parts []aside.Range, err error) {
	var st unix.Stat_t
	if err := unix.Stat(name, &st); err != nil {
		return nil, err
	}
	add := func(at, end int64) {
		if n := len(parts); n > 0 && parts[n-1].End == at {
			parts[n-1].End = end
		} else {
			parts = append(parts, aside.Range{At: at, End: end})
		}
	}
	common := min(size, st.Size)
	switch copied, inBlocks := sc.e.has(record(contents, id)), sc.e.hasBlocks(id); {
	case copied && inBlocks:
		add(0, common)
	case copied:
		err = sc.differing(name, id, common, add)
	case inBlocks:
		err = sc.keptBlocks(id, common, add)
	}
	if len(parts) > 0 && st.Size <= wholeUpTo {
		return []aside.Range{{End: st.Size}}, err
	}
	if st.Size > size {
		add(size, st.Size)
	}
	return parts, err
}

// differing calls add for the parts of a file that are not as in its copy.
func (sc savedContents) differing(name string, id fileID, size int64, add func(at, end int64)) error {
	var both [2]*os.File
	for i, name := range []string{name, in(sc.e.dir.fd, record(contents, id))} {
		f, err := sc.disk.openToRead(name)
		if err != nil {
			return err
		}
		defer f.Close()
		sc.e.v.forgetContents(f)
		both[i] = f
	}
	step := min(size, 64<<10)
	is, was := make([]byte, step), make([]byte, step)
	return filesys.EachExtent(int(both[0].Fd()), 0, size, func(at, end int64) error {
		for ; at < end; at += step {
			n := min(step, end-at)
			if err := cmp.Or(sc.canceled(), readPadded(both[0], is[:n], at), readPadded(both[1], was[:n], at)); err != nil {
				return err
			}
			if !bytes.Equal(is[:n], was[:n]) {
				add(at, at+n)
			}
		}
		return nil
	})
}

// keptBlocks calls add for the blocks of a file that the job has written to.
func (sc savedContents) keptBlocks(id fileID, size int64, add func(at, end int64)) error {
	f, err := sc.disk.openToRead(in(sc.e.dir.fd, record(blocks, id)))
	if err != nil {
		return err
	}
	defer f.Close()
	sc.e.v.forgetContents(f)
	s := blockFile{File: f, block: sc.e.v.block}
	for i := int64(0); i*s.block < size; {
		marks, err := s.marks(i, (size-1)/s.block+1)
		if err != nil {
			return err
		}
		for _, m := range marks {
			if i++; m != unchanged {
				add((i-1)*s.block, min(i*s.block, size))
			}
		}
	}
	return nil
}
