package stdio

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/job"
)

// collecting returns outputs of one rank that collect until the test ends.
func collecting(t *testing.T) *outputs {
	t.Helper()
	o, err := newOutputs(t.TempDir(), []job.Rank{0}, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- o.run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return o
}

func stdout() streamKey { return streamKey{0, 1} }

func reader(o *outputs, at int64) *cursor {
	return &cursor{gen: o.gen, pos: map[streamKey]int64{stdout(): at}, eof: map[streamKey]bool{}}
}

// read follows a stream until it has n bytes beyond what it had, or the end.
func read(t *testing.T, o *outputs, c *cursor, n int) (string, []job.Output) {
	t.Helper()
	var b strings.Builder
	var all []job.Output
	for deadline := time.After(10 * time.Second); ; {
		frames, more, done, err := o.next(c)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, frames...)
		for _, f := range frames {
			b.Write(f.Data)
		}
		if b.Len() >= n || done {
			return b.String(), all
		}
		if len(frames) > 0 {
			continue
		}
		select {
		case <-more:
		case <-deadline:
			t.Fatalf("%d bytes of %d", b.Len(), n)
		}
	}
}

func TestOutputWithoutLoss(t *testing.T) {
	o := collecting(t)
	want := strings.Repeat("line of output\n", 50_000)
	go func() { _, _ = io.WriteString(o.rankEnd(0, 1), want) }()
	if got, _ := read(t, o, reader(o, 0), len(want)); got != want {
		t.Errorf("%d bytes of %d", len(got), len(want))
	}
	if got, _ := read(t, o, reader(o, 700_000), len(want)-700_000); got != want[700_000:] {
		t.Error("reading from the middle differs")
	}
	if _, err := io.WriteString(o.rankEnd(0, 1), "last"); err != nil {
		t.Fatal(err)
	}
	if err := o.ended(0); err != nil {
		t.Fatal(err)
	}
	c := reader(o, int64(len(want)))
	got, frames := read(t, o, c, 5)
	if got != "last" || !frames[len(frames)-1].EOF {
		t.Errorf("end of output: %q %+v", got, frames)
	}
}

// A reader that was ahead of a rollback is told, one that was not is not.
func TestRewind(t *testing.T) {
	o := collecting(t)
	w := o.rankEnd(0, 1)
	_, _ = io.WriteString(w, "kept.")
	at, err := o.drain()
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(w, "undone")
	ahead, behind := reader(o, 0), reader(o, 0)
	if got, _ := read(t, o, ahead, 11); got != "kept.undone" {
		t.Fatalf("%q", got)
	}
	_, _ = io.WriteString(w, "in the pipe")
	if err := o.rewindTo(at, 1); err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(w, "anew")
	got, frames := read(t, o, ahead, 4)
	if got != "anew" || frames[0].Gen != 1 || frames[0].Offset != 5 || len(frames[0].Data) != 0 {
		t.Errorf("reader ahead: %q %+v", got, frames)
	}
	got, frames = read(t, o, behind, 9)
	if got != "kept.anew" || frames[0].Offset != 0 {
		t.Errorf("reader behind: %q %+v", got, frames)
	}
	// A reader that comes back with an old generation.
	late := &cursor{gen: 0, pos: map[streamKey]int64{stdout(): 8}, eof: map[streamKey]bool{}}
	if got, _ = read(t, o, late, 4); got != "anew" {
		t.Errorf("reader that comes back: %q", got)
	}
	if err := o.rewindTo(map[streamKey]int64{stdout(): 1000}, 2); err == nil {
		t.Error("rewound to the future")
	}
}

func TestSeededOutput(t *testing.T) {
	o := collecting(t)
	elsewhere := reader(o, 110) // had come further on the node that was lost
	err := o.seed(State{Outputs: []outputState{{FD: 1, Offset: 104, Tail: []byte("tail")}, {FD: 2}}}, 2)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(o.rankEnd(0, 1), "+new")
	got, frames := read(t, o, &cursor{pos: map[streamKey]int64{stdout(): 0}, eof: map[streamKey]bool{}}, 8)
	if got != "tail+new" || frames[0].Offset != 100 {
		t.Errorf("%q %+v", got, frames)
	}
	got, frames = read(t, o, elsewhere, 4)
	if got != "+new" || frames[0].Offset != 104 || frames[0].Gen != 2 {
		t.Errorf("reader of the lost node: %q %+v", got, frames)
	}
}

// feeding returns a stdin whose reader is the returned file.
func feeding(t *testing.T) (*stdin, *os.File) {
	t.Helper()
	s, err := newStdin(filepath.Join(t.TempDir(), "stdin"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	return s, s.read
}

func take(t *testing.T, f *os.File, n int) string {
	t.Helper()
	b := make([]byte, n)
	if _, err := io.ReadFull(f, b); err != nil {
		t.Fatalf("read %d bytes: %v", n, err)
	}
	return string(b)
}

func give(t *testing.T, s *stdin, off int64, data string, eof bool) {
	t.Helper()
	if err := s.add(t.Context(), off, []byte(data), eof); err != nil {
		t.Fatal(err)
	}
}

func TestStdinOffsets(t *testing.T) {
	s, f := feeding(t)
	give(t, s, 0, "abc", false)
	give(t, s, 0, "abcdef", false) // sent again by a client that does not know
	var gap *OffsetError
	if err := s.add(t.Context(), 10, []byte("x"), false); !errors.As(err, &gap) || gap.want != 6 {
		t.Errorf("gap: %v", err)
	}
	give(t, s, 6, "", true)
	if got := take(t, f, 6); got != "abcdef" {
		t.Errorf("%q", got)
	}
	if n, err := f.Read(make([]byte, 1)); n != 0 || !errors.Is(err, io.EOF) {
		t.Errorf("end: %d %v", n, err)
	}
	if err := s.add(t.Context(), 6, []byte("more"), false); err == nil {
		t.Error("input after its end was accepted")
	}
}

// A sender that is faster than the program waits.
func TestStdinFlowControl(t *testing.T) {
	s, f := feeding(t)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	block := bytes.Repeat([]byte("x"), 64<<10)
	var off int64
	var err error
	for err == nil && off < 64<<20 {
		if err = s.add(ctx, off, block, false); err == nil {
			off += int64(len(block))
		}
	}
	if !errors.Is(err, context.DeadlineExceeded) || off > maxAhead+256<<10 {
		t.Fatalf("%d bytes taken: %v", off, err)
	}
	take(t, f, 512<<10)
	give(t, s, off, "y", false)
}

// A rollback reads the input again, also after its end was seen.
func TestStdinRollback(t *testing.T) {
	s, f := feeding(t)
	give(t, s, 0, "0123456789", false)
	take(t, f, 4)
	s.pause()
	st, err := s.state()
	if err != nil || st.Consumed != 4 || string(st.Unread) != "456789" {
		t.Fatalf("state %+v %v", st, err)
	}
	s.resume()
	give(t, s, 10, "abc", true)
	if got := take(t, f, 9); got != "456789abc" {
		t.Fatalf("%q", got)
	}
	if _, err := f.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	s.pause()
	if err := s.restore(st); err != nil {
		t.Fatal(err)
	}
	s.resume()
	if got := take(t, f, 9); got != "456789abc" {
		t.Errorf("again: %q", got)
	}
	if _, err := f.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("end again: %v", err)
	}
	// A rebuilt pod has only what the image holds.
	o, g := feeding(t)
	o.pause()
	if err := o.restore(st); err != nil {
		t.Fatal(err)
	}
	o.resume()
	if o.offset() != 10 {
		t.Errorf("the sender goes on at %d", o.offset())
	}
	give(t, o, 10, "abc", true)
	if got := take(t, g, 9); got != "456789abc" {
		t.Errorf("rebuilt: %q", got)
	}
}

// A rebuilt pod whose rank had read nothing at the epoch has what came by then,
// and the end: the sender, who was told that both are safe, has forgotten them.
func TestStdinRebuiltUnread(t *testing.T) {
	for name, data := range map[string]string{"unread input": "0123456789", "no input at all": ""} {
		t.Run(name, func(t *testing.T) {
			s, _ := feeding(t)
			give(t, s, 0, data, true)
			s.pause()
			st, err := s.state()
			if err != nil || st.Consumed != 0 || string(st.Unread) != data || !st.EOF {
				t.Fatalf("state %+v %v", st, err)
			}
			o, f := feeding(t)
			o.pause()
			if err := o.restore(st); err != nil {
				t.Fatal(err)
			}
			o.resume()
			if o.offset() != int64(len(data)) {
				t.Errorf("the sender goes on at %d, want %d", o.offset(), len(data))
			}
			got := make(chan string, 1)
			go func() {
				b, _ := io.ReadAll(f) // ends with the pod
				got <- string(b)
			}()
			select {
			case b := <-got:
				if b != data {
					t.Errorf("%q, want %q", b, data)
				}
			case <-time.After(10 * time.Second):
				t.Fatal("the rank waits for its input")
			}
		})
	}
}

// The sender keeps what a recovery to the epoch before the newest would want
// again.
func TestStdinSafe(t *testing.T) {
	s, f := feeding(t)
	want := func(when string, offset, safe int64, eof bool) {
		t.Helper()
		if got := s.taken(); got != (podapi.StdinTaken{Offset: offset, Safe: safe, SafeEOF: eof}) {
			t.Errorf("%s: %+v", when, got)
		}
	}
	epoch := func() *stdinState {
		t.Helper()
		s.pause()
		defer s.resume()
		st, err := s.state()
		if err != nil {
			t.Fatal(err)
		}
		return &st
	}
	commit := func(st *stdinState) {
		t.Helper()
		if err := s.committed(st); err != nil {
			t.Fatal(err)
		}
	}
	give(t, s, 0, "0123", false)
	want("no epoch", 4, 4, false)
	s.pause()
	want("a checkpoint that is about to take the state", 4, 0, false)
	s.resume()
	first := epoch()
	give(t, s, 4, "45", false)
	want("a checkpoint under way", 6, 4, false)
	s.abandon()
	want("an abandoned checkpoint", 6, 6, false)
	commit(first)
	want("one epoch", 6, 4, false)
	take(t, f, 5)
	second := epoch()
	give(t, s, 6, "6", true)
	commit(second)
	want("two epochs", 7, 4, false)
	third := epoch()
	commit(third)
	want("three epochs", 7, 6, false)
	commit(epoch())
	want("all of it is old", 7, 7, true)
}

// swapFile gives stdout another file and returns the one that it had.
func swapFile(o *outputs, f *os.File) *os.File {
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.streams[stdout()]
	old := s.file
	s.file = f
	return old
}

// A full disk is no reason not to go back: what it did not take is thrown away.
func TestRewindWithAFullDisk(t *testing.T) {
	fd, err := unix.MemfdCreate("full", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		t.Fatal(err)
	}
	full := os.NewFile(uintptr(fd), "full")
	defer func() { _ = full.Close() }()
	_, err = full.WriteString("kept.")
	_, serr := unix.FcntlInt(full.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_GROW)
	if err := errors.Join(err, serr); err != nil {
		t.Fatal(err)
	}
	o := collecting(t)
	w := o.rankEnd(0, 1)
	_, _ = io.WriteString(w, "kept.")
	at, err := o.drain()
	if err != nil {
		t.Fatal(err)
	}
	disk := swapFile(o, full)
	_, _ = io.WriteString(w, "undone")
	if _, err := o.drain(); err == nil {
		t.Fatal("the disk is not full")
	}
	_, _ = io.WriteString(w, "in the pipe")
	if err := o.rewindTo(at, 1); err != nil {
		t.Fatal(err)
	}
	swapFile(o, disk)
	_, _ = io.WriteString(w, "anew")
	if got, _ := read(t, o, reader(o, 0), 9); got != "kept.anew" {
		t.Errorf("%q", got)
	}
}

// A full disk keeps output waiting, also the last of a rank that has ended; it
// takes none away.
func TestOutputOutlivesAFullDisk(t *testing.T) {
	full, err := os.OpenFile("/dev/full", os.O_RDWR, 0)
	if err != nil {
		t.Skip(err)
	}
	defer func() { _ = full.Close() }()
	o := collecting(t)
	disk := swapFile(o, full)
	if _, err := o.rankEnd(0, 1).WriteString("the last words"); err != nil {
		t.Fatal(err)
	}
	if err := o.ended(0); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("ended with %v", err)
	}
	swapFile(o, disk)
	if got, frames := read(t, o, reader(o, 0), 100); got != "the last words" || !frames[len(frames)-1].EOF {
		t.Errorf("%q in %+v", got, frames)
	}
}
