package mpirun

import (
	"bytes"
	"errors"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/lampause/lampause/job"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// mostSpans bounds what a logFile remembers. A rollback that goes back further leaves its lines to dedup.
const mostSpans = 1 << 20

// logFile is a standard stream that is a regular file. As long as nobody else writes to it, a rollback removes the
// lines of the lost work. It is safe for concurrent use.
type logFile struct {
	file *os.File

	mu     sync.Mutex
	end    int64 // its length, unless it has other writers
	spans  []span
	failed bool // a cut was impossible; the offsets of the spans may mean nothing since
}

// span is a part of a stream in a logFile.
type span struct {
	of        *held
	at        int64 // in the stream
	pos, size int64 // in the file
	continues bool  // a line
}

// openLogs returns the two streams, each as a logFile if it is a regular file.
func openLogs(stdout, stderr io.Writer) (_, _ io.Writer) {
	all := [2]io.Writer{stdout, stderr}
	var first os.FileInfo
	for i, w := range all {
		file, ok := w.(*os.File)
		if !ok {
			continue
		}
		switch info, err := file.Stat(); {
		case err != nil || !info.Mode().IsRegular():
		case first != nil && os.SameFile(first, info):
			all[i] = all[0]
		default:
			all[i], first = &logFile{file: file, end: info.Size()}, info
		}
	}
	return all[0], all[1]
}

// Write adds text that no rollback removes.
func (l *logFile) Write(text []byte) (int, error) { return l.writeFor(nil, text) }

// writeFor adds the next bytes of a stream, if h is not nil.
func (l *logFile) writeFor(h *held, text []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n, err := l.file.Write(text)
	switch last := len(l.spans) - 1; {
	case h == nil || l.failed:
	case last >= 0 && l.spans[last].of == h && l.spans[last].pos+l.spans[last].size == l.end && l.spans[last].at+l.spans[last].size == h.at:
		l.spans[last].size += int64(n)
	default:
		if len(l.spans) == mostSpans {
			l.spans = slices.Delete(l.spans, 0, mostSpans/2)
		}
		l.spans = append(l.spans, span{h, h.at, l.end, int64(n), h.begun})
	}
	l.end += int64(n)
	return n, err
}

var errNoCut = errors.New("the file cannot be cut")

// cut removes the bytes of a stream from the beginning of the line that has offset to. It returns those of that line
// which precede the offset.
//
// Expected errors: errNoCut, and the file is unchanged; those of the file system.
func (l *logFile) cut(h *held, to int64) (unfinished []byte, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer func() { l.failed = err != nil }()
	first := slices.IndexFunc(l.spans, func(s span) bool { return s.of == h && s.at+s.size > to })
	if l.failed || first < 0 || l.spans[first].at > to {
		return nil, errNoCut
	}
	file, err := os.OpenFile(procfs.OwnFD(int(l.file.Fd())), os.O_RDWR, 0) // l.file may append, and cannot read
	if err != nil {
		return nil, errNoCut
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	s := l.spans[first]
	before := make([]byte, min(to-s.at, heldBytes))
	_, err = file.ReadAt(before, s.pos+to-s.at-int64(len(before)))
	unfinished = before[bytes.LastIndexByte(before, '\n')+1:]
	torn := len(unfinished) == len(before) && (s.continues || int64(len(before)) < to-s.at)
	if info, failed := file.Stat(); err != nil || failed != nil || torn || info.Size() != l.end {
		return nil, errNoCut
	}
	return unfinished, l.remove(file, first, to-s.at-int64(len(unfinished)))
}

// remove keeps so many bytes of a span, drops the later spans of its stream, and closes the gaps in the file.
func (l *logFile) remove(file *os.File, first int, keep int64) (err error) {
	s := l.spans[first]
	from, to := s.pos+s.size, s.pos+keep // of the bytes that move next
	move := func(end int64) {
		if err == nil {
			_, err = io.Copy(io.NewOffsetWriter(file, to), io.NewSectionReader(file, from, end-from))
		}
		to += end - from
	}
	kept := l.spans[:first]
	if s.size = keep; keep > 0 {
		kept = append(kept, s)
	}
	for _, later := range l.spans[first+1:] {
		if later.of == s.of {
			move(later.pos)
			from = later.pos + later.size
		} else {
			later.pos -= from - to
			kept = append(kept, later)
		}
	}
	move(l.end)
	if l.spans, l.end = kept, to; err != nil {
		return err
	}
	_, err = l.file.Seek(to, io.SeekStart)
	return errors.Join(err, file.Truncate(to))
}

// cut takes a stream back to an offset, and returns the line that is unfinished there.
//
// Expected errors: those of logFile.cut.
func (m *mux) cut(rank job.Rank, to int64) (unfinished []byte, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.streams[rank]
	log, ok := m.w.(*logFile)
	if !ok || m.label != nil || h == nil || to >= h.at { // dedup handles an unfinished line
		return nil, errNoCut
	}
	if unfinished, err = log.cut(h, to); err != nil {
		return nil, err
	}
	h.at, h.buf, h.begun = to-int64(len(unfinished)), append(h.buf[:0], unfinished...), false
	if m.open == h {
		m.open = nil
	}
	m.reached(rank, h.at)
	return unfinished, nil
}
