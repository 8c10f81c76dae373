package store

import (
	"bytes"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// BlockFile is the record of a file's blocks, a sparse file. Each block has a fixed offset in it, and a one-byte
// mark that is set once the block is stored. Each block of marks precedes the blocks it describes.
type BlockFile struct {
	*os.File
	Block int64 // bytes
}

// The marks.
const (
	BlockUnchanged = iota
	BlockCopied
	BlockZeros // the block was all zeros, and takes no room
)

// Mark returns the offset of the mark of block i.
func (s BlockFile) Mark(i int64) int64 { return i/s.Block*(s.Block+1)*s.Block + i%s.Block }

// Data returns the offset of block i.
func (s BlockFile) Data(i int64) int64 { return (i + i/s.Block + 1) * s.Block }

// Marks reads the marks from block i up to block end, or to the end of their block of marks.
func (s BlockFile) Marks(i, end int64) ([]byte, error) {
	b := make([]byte, min(end-i, s.Block-i%s.Block))
	return b, vfs.ReadPadded(s.File, b, s.Mark(i))
}

// HasBlocks reports whether a block of a file was kept.
func (e *Epoch) HasBlocks(id vfs.ID) bool {
	st, err := vfs.StatFresh(e.Dir.FD, Record(Blocks, id))
	return err == nil && st.Size > 0
}

// HasAll reports whether a file gets its contents back whatever is written to it: there is a
// copy, or no block is missing.
func (e *Epoch) HasAll(id vfs.ID) bool {
	if e.Has(Record(Contents, id)) {
		return true
	}
	a, err := e.Attributes(id)
	if err != nil || !a.Is(unix.S_IFREG) {
		return false
	}
	f, err := e.Volume.Disk.OpenToRead(vfs.PathIn(e.Dir.FD, Record(Blocks, id)))
	if err != nil {
		return a.Size == 0
	}
	defer func() { _ = f.Close() }()
	e.Volume.ForgetContents(f)
	s := BlockFile{File: f, Block: e.Volume.Block}
	for i := int64(0); i*s.Block < a.Size; i += s.Block {
		if marks, err := s.Marks(i, (a.Size-1)/s.Block+1); err != nil || bytes.Contains(marks, []byte{BlockUnchanged}) {
			return false
		}
	}
	return true
}

// dropBlocks discards the kept blocks of a file: a partial set would restore a state that never
// existed. The same goes for a full copy that was made after them.
func (e *Epoch) dropBlocks(id vfs.ID) {
	if e.HasBlocks(id) {
		_ = e.Table.Remove(Record(Contents, id))
		_ = e.Table.Remove(Record(Blocks, id))
	}
}
