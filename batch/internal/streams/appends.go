package streams

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
)

// writer is who has written a part of a log.
type writer uint8

const (
	byUnknown  writer = iota
	byProgram         // through its standard output or error
	byName            // through another descriptor, while the program ran: by the job or by somebody else
	byOutsider        // lam, the batch system or the calling script; or anybody, while the program did not run
)

// activity is what the program was doing when a span was recorded. It says who may have written the bytes after it.
type activity uint8

const (
	writing   activity = iota
	streaming          // faster than it is recorded
	silent
	stopped
)

// span is an entry of the file appends.FD in a step, in this order and little endian. It replaces what earlier
// entries say from At on. The file is not synced: bytes that it lacks are of an unknown writer.
type span struct {
	At, End  int64
	Modified int64  // the log's time at End, in ns
	Sum      uint32 // endSum at End
	By       writer
	Then     activity
}

// Appends records who has written which bytes of a log. Safe for concurrent use.
type Appends struct {
	log *os.File // for reading

	mu      sync.Mutex // guards the fields below
	file    *os.File   // nil: nothing is stored
	entries int64      // in file
	spans   []span     // in order, without gaps from 0
}

// openAppends reads the record at path, and continues it.
func openAppends(path string, log *os.File) *Appends {
	a := &Appends{log: log}
	data, _ := os.ReadFile(path) // then nothing is known
	var s span
	for r := bytes.NewReader(data); binary.Read(r, binary.LittleEndian, &s) == nil && 0 <= s.At && s.At <= min(s.End, a.last().End); a.entries++ {
		a.apply(s)
	}
	a.file, _ = os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600) // likewise, in the next run
	return a
}

func (a *Appends) last() span {
	if len(a.spans) == 0 {
		return span{}
	}
	return a.spans[len(a.spans)-1]
}

func (a *Appends) apply(s span) {
	for len(a.spans) > 0 && a.last().At >= s.At {
		a.spans = a.spans[:len(a.spans)-1]
	}
	if n := len(a.spans); n > 0 {
		a.spans[n-1].End = s.At
	}
	a.spans = append(a.spans, s)
}

// add records that the log ends with the bytes from at to end; a.mu is held. Without bytes it renews the last span.
func (a *Appends) add(at, end int64, by writer, then activity) {
	if last := a.last(); len(a.spans) > 0 && last.End == at && (last.By == by || at == end) {
		at, by = last.At, last.By
		a.entries--
	}
	s := span{At: at, End: end, Sum: endSumOf(a.log, end), By: by, Then: then}
	if st, err := a.log.Stat(); err == nil {
		s.Modified = st.ModTime().UnixNano()
	}
	a.apply(s)
	if a.file != nil && binary.Write(io.NewOffsetWriter(a.file, a.entries*int64(binary.Size(s))), binary.LittleEndian, s) != nil {
		_ = errors.Join(a.file.Truncate(0), a.file.Close()) // else it would be outdated
		a.file = nil
	}
	a.entries++
}

// current reports whether the log still has the recorded bytes where they were.
func (a *Appends) current() bool {
	last := a.last()
	return last.End <= sizeOf(a.log) && endSumOf(a.log, last.End) == last.Sum
}

// Wrote records a write of the program's output, or of a message, by a relay. Nil does nothing.
func (a *Appends) Wrote(at, end int64, message bool) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if last := a.last(); last.End < at {
		a.add(last.End, at, byName, writing)
	}
	if message {
		a.add(at, end, byOutsider, silent)
	} else {
		a.add(at, end, byProgram, silent)
	}
}

// between returns the spans from one offset to another. Unrecorded bytes count as written by rest.
func (a *Appends) between(from, to int64, rest writer) (out []span) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range append(slices.Clip(a.spans), span{At: a.last().End, End: to, By: rest}) {
		if s.At, s.End = max(s.At, from), min(s.End, to); s.At < s.End {
			out = append(out, s)
		}
	}
	return out
}

func hasWriter(spans []span, w writer) bool {
	return slices.ContainsFunc(spans, func(s span) bool { return s.By == w })
}

// close records that the program writes no more.
func (a *Appends) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if end := a.last().End; a.current() {
		a.add(end, max(end, sizeOf(a.log)), byName, stopped)
	}
	a.file.Close()
	a.file = nil
}

// importReleased converts the file appended.FD of releases up to c984175b.
func (a *Appends) importReleased(path string) {
	var r struct {
		Inode                          uint64
		Began, Foreign, Size, Modified int64
		Busy                           bool
	}
	data, _ := os.ReadFile(path) // then decoding fails
	if _, err := binary.Decode(data, binary.LittleEndian, &r); err != nil || len(a.spans) > 0 {
		return
	}
	var st syscall.Stat_t
	if syscall.Fstat(int(a.log.Fd()), &st) != nil || st.Ino != r.Inode || st.Size <= r.Size && st.Mtim.Nano() > r.Modified {
		return
	}
	own, then := min(max(r.Began, r.Foreign), st.Size), silent
	if r.Busy {
		then = streaming
	}
	a.add(0, min(r.Began, own), byOutsider, then) // that run has dealt with them
	a.add(min(r.Began, own), own, byUnknown, then)
	a.add(own, max(own, min(r.Size, st.Size)), byProgram, then)
	a.spans[len(a.spans)-1].Modified = r.Modified
}
