package record

import (
	"bytes"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// FewBlocks is how many blocks are copied in one go. A file with no more blocks is copied whole.
const FewBlocks = 64

// copyBlocks saves the blocks in [i, end) that no node has saved yet. The caller has Epoch.LockFile.
func (e *Epoch) copyBlocks(s *spot, p *parts, i, end int64) (err error) {
	e.mu.Lock()
	from, file := p.from, p.store
	e.mu.Unlock()
	if file == nil {
		if from, err = e.v.Store.Disk.OpenToRead(vfs.PathIn(s.Dir.FD, s.Name)); err != nil {
			return err
		}
		if file, err = os.OpenFile(vfs.PathIn(e.Store.Dir.FD, store.Record(store.Blocks, s.File.ID)), os.O_RDWR, 0); err != nil {
			return errors.Join(err, from.Close())
		}
		if e.v.Store.ForgetContents(file); !e.keepOpen(p, from, file) {
			defer func() { err = errors.Join(err, from.Close(), file.Close()) }() // that sends the marks to a file server
		}
	}
	to := store.BlockFile{File: file, Block: e.v.Store.Block}
	for i < end {
		marks, err := to.Marks(i, min(end, i+FewBlocks))
		if err == nil && bytes.Contains(marks, []byte{store.BlockUnchanged}) {
			err = e.fillStore(to, from, s.File.ID, i, marks)
		}
		if err != nil {
			return err
		}
		i += int64(len(marks))
	}
	return nil
}

// keepOpen leaves a file and its store open for further blocks, where no other process changes them.
func (e *Epoch) keepOpen(p *parts, from, store *os.File) bool {
	const most = 64
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.v.Store.Alone || len(e.parts) > most {
		return false
	}
	p.from, p.store = from, store
	return true
}

// fillStore copies the blocks from i on that have no mark, and then marks them.
func (e *Epoch) fillStore(to store.BlockFile, from *os.File, id vfs.ID, i int64, marks []byte) error {
	buffer, _ := e.v.buffers.Get().(*[]byte)
	if size := to.Block * int64(len(marks)); buffer == nil || int64(len(*buffer)) < size {
		buffer = new(make([]byte, size))
	}
	defer e.v.buffers.Put(buffer)
	if err := e.v.readAnew(from, (*buffer)[:to.Block*int64(len(marks))], i*to.Block); err != nil {
		return err
	}
	for n := range marks {
		b := (*buffer)[int64(n)*to.Block:][:to.Block]
		if marks[n] != store.BlockUnchanged {
			continue
		}
		if marks[n] = store.BlockZeros; b[0] != 0 || !bytes.Equal(b[1:], b[:len(b)-1]) {
			marks[n] = store.BlockCopied
			if err := e.v.Store.Disk.Write(to.File, b, to.Data(i+int64(n))); err != nil {
				return err
			}
			e.v.Store.Space.Added.Add(to.Block, 0)
		}
	}
	// Once a full copy exists, changes are unannounced, so what was read may already be changed.
	if e.Store.Has(store.Record(store.Contents, id)) {
		return nil
	}
	if err := e.v.Store.Send(to.File); err != nil {
		return err
	}
	return e.v.Store.Disk.Write(to.File, marks, to.Mark(i))
}

// readAnew reads a block from the file server. Dropping the cache of the whole file, as
// ForgetContents does, would make the program reread it after every block.
func (v *Volume) readAnew(f *os.File, b []byte, at int64) error {
	if !v.Store.Remote {
		return vfs.ReadPadded(f, b, at)
	}
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT); err == nil {
		err = vfs.ReadPadded(f, b, at)
		if _, undo := unix.FcntlInt(f.Fd(), unix.F_SETFL, 0); !errors.Is(err, unix.EINVAL) {
			return errors.Join(err, undo)
		}
	}
	_ = unix.Fadvise(int(f.Fd()), at, int64(len(b)), unix.FADV_DONTNEED)
	return vfs.ReadPadded(f, b, at)
}
