package store

import (
	"fmt"
	"hash/crc32"
	"hash/crc64"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/vfs"
)

// A file that is too large to be copied at an epoch, and that a program seems only to append to,
// may still be overwritten: a header is patched, or a table rewritten. The witness has it copied before such
// a call. Samples let a rollback detect a writer whose calls were not announced.
const (
	SampleCount = 16
	sampleSize  = 4096
)

// Sample records checksums of parts of a file. For the middle parts it does not wait for a slow disk.
func (e *Epoch) Sample(s *vfs.Entry) {
	a, err := e.Attributes(s.File.ID)
	if err == nil {
		var from *os.File
		if from, err = e.openToKeep(s); err == nil {
			// Once another node has copied it, what was read may be changed already.
			if sums := SamplesOf(from, a.Size, unix.RWF_NOWAIT); !e.Has(Record(Contents, s.File.ID)) {
				err = e.Note(Record(Samples, s.File.ID), sums)
			}
			_ = from.Close()
		}
	}
	if err != nil {
		e.Lose(s.File.ID, s.Path(), err)
	}
}

// SamplesOf returns a checksum for each sample, "-" for one that was not read. flags are those
// of preadv2(2) for all but the first and the last: those are where most changes are.
func SamplesOf(f *os.File, size int64, flags int) string {
	sums, table := make([]string, SampleCount), crc64.MakeTable(crc64.ECMA)
	for i := range sums {
		b, how := make([]byte, min(sampleSize, size)), flags
		if i == 0 || i == SampleCount-1 {
			how = 0
		}
		at := (size - int64(len(b))) / (SampleCount - 1) * int64(i)
		if n, err := unix.Preadv2(int(f.Fd()), [][]byte{b}, at, how); err != nil || n < len(b) {
			sums[i] = "-"
			continue
		}
		sums[i] = fmt.Sprintf("%x", crc64.Checksum(b, table))
	}
	return strings.Join(sums, " ")
}

// EndsOf returns a checksum of both ends of the first size bytes of a file; 0 if they cannot be read.
func EndsOf(name string, size int64) uint32 {
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return 0
	}
	defer f.Close()
	sum, b := uint32(0), make([]byte, min(size, sampleSize))
	for _, at := range []int64{0, size - int64(len(b))} {
		if _, err := f.ReadAt(b, at); err != nil {
			return 0
		}
		sum = crc32.Update(sum, crc32.IEEETable, b)
	}
	return sum
}
