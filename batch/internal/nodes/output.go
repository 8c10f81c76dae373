package nodes

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"sync"

	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/batch/internal/system/slurm"
	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/journal"
)

// maxUnfinished is the length above which a line is written before it is complete. Shorter lines are not
// torn by the messages that lam and Slurm write to the same file.
const maxUnfinished = 64 << 10

// outputFile writes one stream of a script to a regular file, and removes from it what a rollback discards.
// If that would disturb other writers, or a stored checkpoint, the repeated output is compared instead.
// It is safe for concurrent use.
type outputFile struct {
	file   *os.File
	record *streams.Appends // may be nil
	log    journal.Log      // knows where the job has written to the file by name

	mu         sync.Mutex
	parts      []part   // of the stream in the file, in order
	written    int64    // offset in the stream up to which the file has it
	unfinished []byte   // follows written
	fixed      int64    // bytes of the stream below this offset stay in the file
	end        int64    // of the file, unless others have changed it since the last part
	cuts       []string // the claims of the rollbacks that have cut the file
	differs    bool     // such bytes came out differently after a rollback
}

// part is a contiguous piece of the stream in the file.
type part struct{ offset, at, size int64 }

// newOutputFile continues a stream of which earlier runs have written so many bytes.
func newOutputFile(file *os.File, written int64) *outputFile {
	return &outputFile{file: file, written: written, fixed: written}
}

// Write appends a message that is no part of the stream.
func (o *outputFile) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, err := o.write(b, true); err != nil {
		return 0, err
	}
	return len(b), nil
}

// write appends to the file, and returns where.
func (o *outputFile) write(b []byte, message bool) (at int64, err error) {
	if _, err := o.file.Write(b); err != nil {
		return 0, err
	}
	end, err := o.file.Seek(0, io.SeekCurrent)
	if at = end - int64(len(b)); at == o.end || !message {
		o.end = end
	}
	o.record.Wrote(at, end, message)
	return at, err
}

// Put makes the stream end with data at offset, and returns how much of the stream is in the file.
// Package mpirun looks for this method.
func (o *outputFile) Put(offset int64, data []byte) (written int64, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if info, err := o.file.Stat(); err != nil || info.Size() != o.end || offset < o.written {
		o.followCut(offset)
	}
	if offset < o.written {
		if data, err = o.rewind(offset, data); err != nil {
			return 0, fmt.Errorf("roll the output back: %w", err)
		}
	} else if keep := offset - o.written; keep <= int64(len(o.unfinished)) {
		o.unfinished = o.unfinished[:keep]
	} else { // mpirun reports the gap
		o.written = offset - int64(len(o.unfinished))
	}
	o.unfinished = append(o.unfinished, data...)
	n := bytes.LastIndexByte(o.unfinished, '\n') + 1
	if len(o.unfinished)-n > maxUnfinished {
		n = len(o.unfinished)
	}
	err = o.emit(n)
	return o.written, err
}

// emit moves n bytes from unfinished to the file.
func (o *outputFile) emit(n int) error {
	if n == 0 {
		return nil
	}
	at, err := o.write(o.unfinished[:n], false)
	if err != nil {
		return err
	}
	p := part{offset: o.written, at: at, size: int64(n)}
	if last := len(o.parts) - 1; last >= 0 && o.parts[last].at-o.parts[last].offset == p.at-p.offset {
		o.parts[last].size += p.size
	} else {
		o.parts = append(o.parts, p)
	}
	o.written, o.unfinished = o.written+p.size, slices.Delete(o.unfinished, 0, n)
	return nil
}

// followCut forgets the parts that a rollback to an offset has cut off, with lines that the job had added by name.
func (o *outputFile) followCut(offset int64) {
	for _, named := range []journal.Log{o.log, {Files: o.log.Files, Path: PathOf(o.file)}} { // it may have been renamed
		length, claim := named.LastCut()
		if claim == "" || slices.Contains(o.cuts, claim) {
			continue
		}
		o.cuts = append(o.cuts, claim)
		i := slices.IndexFunc(o.parts, func(p part) bool { return p.at+p.size > length })
		if i < 0 {
			continue
		}
		wroteSince := !slices.IsSortedFunc(o.parts[i:], func(a, b part) int { return cmp.Compare(a.at, b.at+b.size) })
		p := &o.parts[i]
		p.size = max(0, length-p.at)
		p.at = length - p.size
		o.written, o.parts, o.unfinished = p.offset+p.size, o.parts[:i+1], nil
		o.fixed, o.differs = min(o.fixed, o.written), o.differs || wroteSince || o.written < offset
	}
}

// rewind goes back to an offset below written, and returns the part of data that the file then lacks.
func (o *outputFile) rewind(offset int64, data []byte) ([]byte, error) {
	r, err := os.Open(fdPath(o.file))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	if o.unfinished = nil; o.fixed < o.written {
		if err := o.cut(r, max(offset, o.fixed)); err != nil {
			return nil, err
		}
	}
	n := min(max(o.fixed-offset, 0), int64(len(data)))
	for _, p := range o.parts {
		if from, to := max(offset, p.offset), min(offset+n, p.offset+p.size); from < to {
			had, err := readRange(r, p.at+from-p.offset, p.at+to-p.offset)
			o.differs = o.differs || err != nil || !bytes.Equal(had, data[from-offset:to-offset])
		}
	}
	return data[n:], nil
}

// cut removes the stream from an offset on, and keeps the messages in between. If the file has anything else
// there, all of it stays.
func (o *outputFile) cut(r *os.File, offset int64) error {
	i := slices.IndexFunc(o.parts, func(p part) bool { return p.offset <= offset && offset < p.offset+p.size })
	messages, ok := o.messagesAfter(r, i)
	if !ok {
		o.fixed = o.written
		return nil
	}
	p := &o.parts[i]
	before, err := readRange(r, p.at+max(p.offset, o.fixed, offset-maxUnfinished)-p.offset, p.at+offset-p.offset)
	if err != nil {
		return err
	}
	o.unfinished = before[bytes.LastIndexByte(before, '\n')+1:]
	o.written = offset - int64(len(o.unfinished))
	p.size, o.parts = o.written-p.offset, o.parts[:i+1]
	change := aside.Change{Path: PathOf(o.file), Writer: aside.Job, Do: func() error { return o.file.Truncate(p.at + p.size) }}
	if _, err := new(aside.Store).Apply(change); err != nil {
		return err
	}
	if _, err := o.file.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	_, err = o.write(messages, true)
	return err
}

var onlyMessages = regexp.MustCompile(`^((lam: |lampause: |` + slurm.Notice + `).*\n(  .*\n)*)*$`)

// messagesAfter returns what others have written after part i, if that is messages of lam and Slurm only.
func (o *outputFile) messagesAfter(r *os.File, i int) (text []byte, ok bool) {
	const most = 1 << 20
	info, err := r.Stat()
	if err != nil || i < 0 {
		return nil, false
	}
	parts := append(slices.Clone(o.parts[i:]), part{at: info.Size()})
	for k, p := range parts[:len(parts)-1] {
		from, to := p.at+p.size, parts[k+1].at
		if to < from || to-from > most {
			return nil, false
		}
		gap, err := readRange(r, from, to)
		if err != nil || !onlyMessages.Match(gap) {
			return nil, false
		}
		text = append(text, gap...)
	}
	return text, true
}

func readRange(r io.ReaderAt, from, to int64) ([]byte, error) {
	b := make([]byte, to-from)
	_, err := r.ReadAt(b, from)
	return b, err
}

// fix keeps the stream below an offset in the file: a stored checkpoint has a copy of it.
func (o *outputFile) fix(offset int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.fixed = max(o.fixed, offset)
}

// intact reports whether the file has no output from a discarded part of the run.
func (o *outputFile) intact() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.differs
}

// finish writes the last line of a script that has ended.
//
// Expected errors: those of writing; the file is not intact.
func (o *outputFile) finish() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.emit(len(o.unfinished)); err != nil || !o.differs {
		return err
	}
	return fmt.Errorf("%s could not be rolled back exactly, as it is also written by name: give each job its own output file, and write to it through standard output", PathOf(o.file))
}
