package playback

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// savedContents compares files with the copies, blocks and samples in the journal of an epoch, and writes those back.
type savedContents struct {
	e        *store.Epoch
	disk     vfs.Disk
	canceled func() error                     // as context.Context.Err
	note     func(format string, args ...any) // names a file that stays wrong
}

// restoreContents puts back what is in a file. A copy may be newer than the blocks.
func (sc savedContents) restoreContents(d vfs.Dir, name string, id vfs.ID, a store.Attributes) error {
	b, err := vfs.StatFresh(sc.e.Dir.FD, store.Record(store.Blocks, id))
	if errors.Is(err, unix.ENOENT) || err == nil && b.Size == 0 {
		return sc.restoreCopy(d, name, id, a)
	}
	if err != nil {
		return err
	}
	c, err := sc.e.Dir.Look(store.Record(store.Contents, id))
	if err == nil && c.ID != vfs.Nothing {
		err = sc.restoreCopy(d, name, id, a)
	}
	if err != nil {
		return err
	}
	return sc.restoreBlocks(d, name, id, a)
}

// restoreCopy writes what differs from the copy into the file, and cuts what was added.
func (sc savedContents) restoreCopy(d vfs.Dir, name string, id vfs.ID, a store.Attributes) error {
	old, err := sc.disk.OpenToRead(vfs.PathIn(sc.e.Dir.FD, store.Record(store.Contents, id)))
	if err != nil && err != unix.ENOENT {
		return err
	}
	if old != nil {
		defer func() { _ = old.Close() }()
	}
	var st unix.Stat_t
	if err := unix.Fstatat(d.FD, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if old == nil && st.Size == a.Size {
		return nil
	}
	f, err := sc.openToChange(d, name, st.Mode)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if old == nil {
		if st.Size < a.Size {
			sc.note("%s is shorter than it was", path.Join(d.Path, name))
			return nil
		}
		return sc.disk.Do("truncate", func() error { return f.Truncate(a.Size) })
	}
	sc.e.Volume.ForgetContents(f)
	sc.e.Volume.ForgetContents(old)
	return sc.disk.Do("write", func() error {
		if unix.IoctlFileClone(int(f.Fd()), int(old.Fd())) != nil {
			if err := vfs.CopyDiffering(f, old, a.Size); err != nil {
				return err
			}
		}
		return f.Truncate(a.Size)
	})
}

func (sc savedContents) openToChange(d vfs.Dir, name string, mode uint32) (*os.File, error) {
	open := func() (int, error) {
		return unix.Openat(d.FD, name, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	}
	fd, err := open()
	if errors.Is(err, unix.EACCES) {
		if err := sc.disk.Chmod(d.FD, name, mode&0o7777|0o600); err != nil { // restore sets it right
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
func (sc savedContents) restoreBlocks(d vfs.Dir, name string, id vfs.ID, a store.Attributes) error {
	from, err := sc.disk.OpenToRead(vfs.PathIn(sc.e.Dir.FD, store.Record(store.Blocks, id)))
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	var st unix.Stat_t
	if err := unix.Fstatat(d.FD, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	f, err := sc.openToChange(d, name, st.Mode)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	sc.e.Volume.ForgetContents(f)
	sc.e.Volume.ForgetContents(from)
	old := store.BlockFile{File: from, Block: sc.e.Volume.Block}
	gap, err := sc.putBlocks(f, old, a.Size)
	if err != nil {
		return err
	}
	if st.Size < gap {
		sc.note("%s is shorter than it was", path.Join(d.Path, name))
		return nil
	}
	if err := sc.disk.Truncate(f, a.Size); err != nil {
		return err
	}
	return sc.e.Volume.Send(f)
}

// putBlocks writes the kept blocks back, and returns the end of the last block that was not kept.
func (sc savedContents) putBlocks(to *os.File, old store.BlockFile, size int64) (gap int64, err error) {
	was, is := make([]byte, old.Block), make([]byte, old.Block)
	for i := int64(0); i*old.Block < size; {
		marks, err := old.Marks(i, (size-1)/old.Block+1)
		if err != nil {
			return 0, err
		}
		for _, m := range marks {
			at := i * old.Block
			n := min(old.Block, size-at)
			if m == store.BlockUnchanged {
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
func (sc savedContents) putBlock(to *os.File, old store.BlockFile, i int64, mark byte, was, is []byte) (err error) {
	switch clear(was); mark {
	case store.BlockCopied:
		_, err = old.ReadAt(was, old.Data(i))
	case store.BlockZeros:
	default:
		err = store.ErrRecord
	}
	at := i * old.Block
	if err = cmp.Or(err, sc.canceled(), vfs.ReadPadded(to, is, at)); err != nil || bytes.Equal(was, is) {
		return err
	}
	if mark == store.BlockZeros {
		return sc.disk.Do("write", func() error { return filesys.ZeroRange(int(to.Fd()), at, at+int64(len(was))) })
	}
	return sc.disk.Write(to, was, at)
}

// compare adds a note if the samples of a file show that it was overwritten.
func (sc savedContents) compare(d vfs.Dir, name string, id vfs.ID, a store.Attributes) error {
	if vfs.IsSilly(name) || vfs.Below(d.Path, sc.e.Volume.Place.Path) {
		return nil // it had no name at the epoch: the journal that gives it one decides
	}
	text, err := vfs.ReadLink(sc.e.Dir.FD, store.Record(store.Samples, id))
	if err == unix.ENOENT {
		return nil
	}
	if err != nil {
		return err
	}
	f, err := sc.disk.OpenToRead(vfs.PathIn(d.FD, name))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	was, is := strings.Fields(text), strings.Fields(store.SamplesOf(f, a.Size, 0))
	if len(was) != len(is) {
		return store.ErrRecord
	}
	if !slices.EqualFunc(was, is, func(a, b string) bool { return a == "-" || a == b }) {
		sc.note("%s/%s stays as it is: it was changed in place, and is too large to be kept", d.Path, name)
	} else if strings.Trim(text, "- ") == "" {
		sc.note("%s/%s stays as it is: it could not be read at the checkpoint, and may have been changed in place", d.Path, name)
	}
	return nil
}

// discarded returns the parts of a file that restoreContents will overwrite or cut off.
func (sc savedContents) discarded(name string, id vfs.ID, size int64) (parts []aside.Range, err error) {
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
	switch copied, inBlocks := sc.e.Has(store.Record(store.Contents, id)), sc.e.HasBlocks(id); {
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
func (sc savedContents) differing(name string, id vfs.ID, size int64, add func(at, end int64)) error {
	var both [2]*os.File
	for i, name := range []string{name, vfs.PathIn(sc.e.Dir.FD, store.Record(store.Contents, id))} {
		f, err := sc.disk.OpenToRead(name)
		if err != nil {
			return err
		}
		defer f.Close()
		sc.e.Volume.ForgetContents(f)
		both[i] = f
	}
	step := min(size, 64<<10)
	is, was := make([]byte, step), make([]byte, step)
	return filesys.EachExtent(int(both[0].Fd()), 0, size, func(at, end int64) error {
		for ; at < end; at += step {
			n := min(step, end-at)
			if err := cmp.Or(sc.canceled(), vfs.ReadPadded(both[0], is[:n], at), vfs.ReadPadded(both[1], was[:n], at)); err != nil {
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
func (sc savedContents) keptBlocks(id vfs.ID, size int64, add func(at, end int64)) error {
	f, err := sc.disk.OpenToRead(vfs.PathIn(sc.e.Dir.FD, store.Record(store.Blocks, id)))
	if err != nil {
		return err
	}
	defer f.Close()
	sc.e.Volume.ForgetContents(f)
	s := store.BlockFile{File: f, Block: sc.e.Volume.Block}
	for i := int64(0); i*s.Block < size; {
		marks, err := s.Marks(i, (size-1)/s.Block+1)
		if err != nil {
			return err
		}
		for _, m := range marks {
			if i++; m != store.BlockUnchanged {
				add((i-1)*s.Block, min(i*s.Block, size))
			}
		}
	}
	return nil
}
