package mpirun

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/job"
)

// Limits of mux.
const (
	// heldBytes is how much of an unterminated line is buffered before it is written anyway; other ranks then
	// wait for its end.
	heldBytes = 64 << 10
	// waitingBytes is how much another rank may buffer while it waits; then the
	// long line is broken.
	waitingBytes = 1 << 20
	// partialAfter is when an unfinished line, such as a prompt, is shown on a
	// terminal.
	partialAfter = 100 * time.Millisecond
	// breakAfter is how long an unfinished line on a terminal keeps complete
	// lines of other ranks waiting.
	breakAfter = time.Second
)

// mux merges the streams of many ranks into one writer, whole lines at a time.
// A line is written when it is complete or the mux is closed; on a terminal an
// unfinished one is shown after a moment. It is safe for concurrent use.
type mux struct {
	w        io.Writer
	label    func(job.Rank) string // makes the beginning of a line; nil: none
	terminal bool
	reached  func(rank job.Rank, offset int64) // everything below offset is written

	mu      sync.Mutex
	streams map[job.Rank]*held
	open    *held     // the stream whose unfinished line was written last
	since   time.Time // of the last byte of open
	timer   *time.Timer
	err     error
	closed  bool
}

// held is the buffered, unwritten part of one stream: buf starts at offset at.
type held struct {
	rank  job.Rank
	at    int64
	buf   []byte
	begun bool // the line that buf continues was begun
}

// newMux writes to w. terminal says that w is a terminal. label and reached may be
// nil.
func newMux(w io.Writer, label func(job.Rank) string, terminal bool, reached func(job.Rank, int64)) *mux {
	if reached == nil {
		reached = func(job.Rank, int64) {}
	}
	return &mux{w: w, label: label, terminal: terminal, reached: reached, streams: make(map[job.Rank]*held)}
}

func (m *mux) stream(rank job.Rank, offset int64) *held {
	h := m.streams[rank]
	if h == nil {
		h = &held{rank: rank, at: offset}
		m.streams[rank] = h
	}
	return h
}

// write implements sink.
func (m *mux) write(rank job.Rank, offset int64, data []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.stream(rank, offset)
	if at := offset - int64(len(h.buf)); at != h.at { // lines were dropped, or have moved
		h.at = at
		m.reached(rank, at)
	}
	h.buf = append(h.buf, data...)
	switch {
	case m.open != nil && m.open != h && len(h.buf) > waitingBytes:
		m.breakLine()
		m.drain()
	case m.open == nil || m.open == h:
		m.drain()
	}
	if m.open == nil && len(h.buf) > heldBytes {
		m.emit(h, len(h.buf))
	}
	m.arm()
	return m.err
}

// rewind implements sink.
func (m *mux) rewind(rank job.Rank, to int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.stream(rank, to)
	if to >= h.at { // the rest was only buffered
		h.buf = h.buf[:min(int64(len(h.buf)), to-h.at)]
		return m.err
	}
	if m.open == h {
		m.breakLine()
	}
	h.at, h.buf, h.begun = to, h.buf[:0], false
	return m.err
}

// end implements sink. A buffered unfinished line stays: the rank may have been killed in the middle
// of it, and complete it after a recovery.
func (m *mux) end(rank job.Rank, _ int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if h := m.streams[rank]; h != nil && m.open == h {
		m.leaveOpen()
	}
	return m.err
}

// leaveOpen leaves the open line as the program left it, and lets the other streams go on.
func (m *mux) leaveOpen() {
	if m.open != nil {
		m.open.begun, m.open = false, nil
	}
	m.drain()
}

// dropUnfinished discards the buffered unfinished lines, which the next client prints whole.
func (m *mux) dropUnfinished() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, h := range m.streams {
		h.buf = h.buf[:completeLines(h.buf)]
	}
}

// close writes everything that is still held, a rank's line at a time, and
// stops the timer.
func (m *mux) close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	if m.timer != nil {
		m.timer.Stop()
	}
	m.leaveOpen()
	for _, r := range m.ranks() {
		h := m.streams[r]
		m.emit(h, len(h.buf))
	}
	return m.err
}

// fresh ensures that the next byte that other code writes to the same terminal starts a new line. It is used
// for notices, and never blocks on the reader of a pipe.
func (m *mux) fresh() {
	if !m.terminal {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.open != nil {
		m.breakLine()
	}
}

func (m *mux) ranks() []job.Rank { return slices.Sorted(maps.Keys(m.streams)) }

// drain writes the complete lines of the open stream, and once no line is open, those of all other
// streams.
func (m *mux) drain() {
	if m.open != nil {
		h := m.open
		m.emit(h, completeLines(h.buf))
		if m.open != nil {
			if len(h.buf) > 0 { // the line goes on
				m.emit(h, len(h.buf))
			}
			return
		}
	}
	for _, r := range m.ranks() {
		h := m.streams[r]
		m.emit(h, completeLines(h.buf))
	}
}

// completeLines is the length of b up to the end of its last line.
func completeLines(b []byte) int { return bytes.LastIndexByte(b, '\n') + 1 }

// emit writes the first n bytes of h. The caller made sure that no other
// stream's line is open.
func (m *mux) emit(h *held, n int) {
	if n == 0 || m.err != nil {
		return
	}
	out := h.buf[:n]
	if m.label != nil {
		out = labelled(m.label(h.rank), out, h.begun)
	}
	if err := m.put(h, out); err != nil {
		m.err = fmt.Errorf("write output: %w", err)
		return
	}
	h.begun = h.buf[n-1] != '\n'
	h.at += int64(n)
	h.buf = append(h.buf[:0], h.buf[n:]...)
	m.open = nil
	if h.begun {
		m.open, m.since = h, time.Now()
	}
	m.reached(h.rank, h.at)
}

func (m *mux) put(h *held, text []byte) (err error) {
	if log, ok := m.w.(*logFile); ok && m.label == nil {
		_, err = log.writeFor(h, text)
	} else {
		_, err = m.w.Write(text)
	}
	return err
}

// labelled puts prefix in front of each line of b; begun says that b continues a line.
func labelled(prefix string, b []byte, begun bool) []byte {
	var out []byte
	for line := range bytes.Lines(b) {
		if !begun {
			out = append(out, prefix...)
		}
		begun = false
		out = append(out, line...)
	}
	return out
}

// breakLine ends the open line, so that others can go on.
func (m *mux) breakLine() {
	if m.err != nil {
		return
	}
	if _, err := m.w.Write([]byte{'\n'}); err != nil {
		m.err = fmt.Errorf("write output: %w", err)
	}
	m.open.begun = false
	m.open = nil
}

// arm starts the timer when something is held that a terminal should show.
func (m *mux) arm() {
	if !m.terminal || m.closed || !m.waiting() {
		return
	}
	if m.timer == nil {
		m.timer = time.AfterFunc(partialAfter, m.expire)
		return
	}
	m.timer.Reset(partialAfter)
}

func (m *mux) waiting() bool {
	for _, h := range m.streams {
		if len(h.buf) > 0 {
			return true
		}
	}
	return false
}

// expire shows one unfinished line, or breaks it when others have waited for
// long.
func (m *mux) expire() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return
	}
	if m.open != nil && time.Since(m.since) >= breakAfter {
		m.breakLine()
		m.drain()
	}
	for _, r := range m.ranks() {
		if h := m.streams[r]; m.open == nil && len(h.buf) > 0 {
			m.emit(h, len(h.buf))
		}
	}
	m.arm()
}
