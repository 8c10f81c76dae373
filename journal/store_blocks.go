package journal

import (
	"bytes"
	"os"

	"golang.org/x/sys/unix"
)

// blockFile is the record of a file's blocks, a sparse file. Each block has a fixed offset in it, and a one-byte
// mark that is set once the block is stored. Each block of marks precedes the blocks it describes.
type blockFile struct {
	*os.File
	block int64 // bytes
}

// The marks.
const (
	unchanged = iota
	copied
	zeros // the block was all zeros, and takes no room
)

// mark returns the offset of the mark of block i.
func (s blockFile) mark(i int64) int64 { return i/s.block*(s.block+1)*s.block + i%s.block }

// data returns the offset of block i.
func (s blockFile) data(i int64) int64 { return (i + i/s.block + 1) * s.block }

// marks reads the marks from block i up to block end, or to the end of their block of marks.
func (s blockFile) marks(i, end int64) ([]byte, error) {
	b := make([]byte, min(end-i, s.block-i%s.block))
	return b, readPadded(s.File, b, s.mark(i))
}

// hasBlocks reports whether a block of a file was kept.
func (e *diskEpoch) hasBlocks(id fileID) bool {
	st, err := fresh(e.dir.fd, record(blocks, id))
	return err == nil && st.Size > 0
}

// hasAll reports whether a file gets its contents back whatever is written to it: there is a
// copy, or no block is missing.
func (e *diskEpoch) hasAll(id fileID) bool {
	if e.has(record(contents, id)) {
		return true
	}
	a, err := e.attributes(id)
	if err != nil || !a.is(unix.S_IFREG) {
		return false
	}
	f, err := e.v.disk.openToRead(in(e.dir.fd, record(blocks, id)))
	if err != nil {
		return a.size == 0
	}
	defer func() { _ = f.Close() }()
	e.v.forgetContents(f)
	s := blockFile{File: f, block: e.v.block}
	for i := int64(0); i*s.block < a.size; i += s.block {
		if marks, err := s.marks(i, (a.size-1)/s.block+1); err != nil || bytes.Contains(marks, []byte{unchanged}) {
			return false
		}
	}
	return true
}

// dropBlocks discards the kept blocks of a file: a partial set would restore a state that never
// existed. The same goes for a full copy that was made after them.
func (e *diskEpoch) dropBlocks(id fileID) {
	if e.hasBlocks(id) {
		_ = e.table.Remove(record(contents, id))
		_ = e.table.Remove(record(blocks, id))
	}
}
