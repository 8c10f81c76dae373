package journal

import (
	"bytes"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// fewBlocks is how many blocks are copied in one go. A file with no more blocks is copied whole.
const fewBlocks = 64

// copyBlocks saves the blocks in [i, end) that no node has saved yet. The caller has Epoch.LockFile.
func (e *epoch) copyBlocks(s *spot, p *parts, i, end int64) (err error) {
	e.mu.Lock()
	from, file := p.from, p.store
	e.mu.Unlock()
	if file == nil {
		if from, err = e.v.store.disk.openToRead(in(s.dir.fd, s.name)); err != nil {
			return err
		}
		if file, err = os.OpenFile(in(e.store.dir.fd, record(blocks, s.file.id)), os.O_RDWR, 0); err != nil {
			return errors.Join(err, from.Close())
		}
		if e.v.store.forgetContents(file); !e.keepOpen(p, from, file) {
			defer func() { err = errors.Join(err, from.Close(), file.Close()) }() // that sends the marks to a file server
		}
	}
	to := blockFile{File: file, block: e.v.store.block}
	for i < end {
		marks, err := to.marks(i, min(end, i+fewBlocks))
		if err == nil && bytes.Contains(marks, []byte{unchanged}) {
			err = e.fillStore(to, from, s.file.id, i, marks)
		}
		if err != nil {
			return err
		}
		i += int64(len(marks))
	}
	return nil
}

// keepOpen leaves a file and its store open for further blocks, where no other process changes them.
func (e *epoch) keepOpen(p *parts, from, store *os.File) bool {
	const most = 64
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.v.store.alone || len(e.parts) > most {
		return false
	}
	p.from, p.store = from, store
	return true
}

// fillStore copies the blocks from i on that have no mark, and then marks them.
func (e *epoch) fillStore(to blockFile, from *os.File, id fileID, i int64, marks []byte) error {
	buffer, _ := e.v.buffers.Get().(*[]byte)
	if size := to.block * int64(len(marks)); buffer == nil || int64(len(*buffer)) < size {
		buffer = new(make([]byte, size))
	}
	defer e.v.buffers.Put(buffer)
	if err := e.v.readAnew(from, (*buffer)[:to.block*int64(len(marks))], i*to.block); err != nil {
		return err
	}
	for n := range marks {
		b := (*buffer)[int64(n)*to.block:][:to.block]
		if marks[n] != unchanged {
			continue
		}
		if marks[n] = zeros; b[0] != 0 || !bytes.Equal(b[1:], b[:len(b)-1]) {
			marks[n] = copied
			if err := e.v.store.disk.write(to.File, b, to.data(i+int64(n))); err != nil {
				return err
			}
			e.v.store.space.added.add(to.block, 0)
		}
	}
	// Once a full copy exists, changes are unannounced, so what was read may already be changed.
	if e.store.has(record(contents, id)) {
		return nil
	}
	if err := e.v.store.send(to.File); err != nil {
		return err
	}
	return e.v.store.disk.write(to.File, marks, to.mark(i))
}

// readAnew reads a block from the file server. Dropping the cache of the whole file, as
// forgetContents does, would make the program reread it after every block.
func (v *volume) readAnew(f *os.File, b []byte, at int64) error {
	if !v.store.remote {
		return readPadded(f, b, at)
	}
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT); err == nil {
		err = readPadded(f, b, at)
		if _, undo := unix.FcntlInt(f.Fd(), unix.F_SETFL, 0); !errors.Is(err, unix.EINVAL) {
			return errors.Join(err, undo)
		}
	}
	_ = unix.Fadvise(int(f.Fd()), at, int64(len(b)), unix.FADV_DONTNEED)
	return readPadded(f, b, at)
}
