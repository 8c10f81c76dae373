package stdio

import (
	"context"
	"io"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/lampause/lampause/job"
)

// A reader that acknowledges nothing blocks the rank. Checkpoints hold all that it lacks, and do not let
// the backlog grow.
func TestBackPressure(t *testing.T) {
	s := running(t)
	o := s.out
	c := reader(o, 0)
	c.acks = true
	defer o.follow(c)()
	text := make([]byte, liveBacklog+1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(text) // never fails
	written := make(chan error, 1)
	go func() {
		_, err := o.rankEnd(0, 1).Write(text)
		written <- err
	}()
	<-o.filled
	var x State
	var err error
	for range 20 {
		time.Sleep(time.Millisecond) // the rank would refill an emptied pipe
		s.Pause()
		if x, err = s.State(); err != nil {
			t.Fatal(err)
		}
		s.Resume()
	}
	size := x.Outputs[0].Offset
	if size > liveBacklog+2*streamBacklog {
		t.Fatalf("the backlog has %d bytes", size)
	}
	got, _ := read(t, o, c, int(size))
	if x, err = s.WithTails(x, x); err != nil {
		t.Fatal(err)
	}
	if stored, err := io.ReadAll(x.Outputs[0].text()); err != nil || string(stored) != string(text[:size]) {
		t.Fatalf("the image has %d of %d bytes: %v", len(stored), size, err)
	}
	s.Acknowledge(0, 1, int64(len(got)), 0)
	rest, _ := read(t, o, c, len(text)-len(got))
	if err := <-written; err != nil || got+rest != string(text) {
		t.Errorf("%d of %d bytes, or other ones: %v", len(got+rest), len(text), err)
	}
}

// A stalled reader misses a rollback, and then the pod is lost. It is sent back to the first of them.
func TestRollbackThatAReaderMissed(t *testing.T) {
	s, rebuilt := running(t), running(t)
	epoch := func(text string) State {
		_, _ = io.WriteString(s.RankEnds(0)["stdout"], text) // the reader below misses what fails
		x, err := s.State()
		if err == nil {
			x, err = s.WithTails(x, State{})
		}
		if err != nil {
			t.Fatal(err)
		}
		return x
	}
	s.Pause()
	rebuilt.Pause()
	first := epoch("one\n")
	epoch("a\n")
	if err := s.PutBack(first, 2, false, nil); err != nil {
		t.Fatal(err)
	}
	s.Acknowledge(0, 1, 6, 0)
	c := reader(rebuilt.out, 6)
	if err := rebuilt.PutBack(epoch("b\na\n"), 3, true, nil); err != nil {
		t.Fatal(err)
	}
	if got, _ := read(t, rebuilt.out, c, 1); got != "b\na\n" {
		t.Errorf("%q", got)
	}
}

// Committed output that fills the backlog asks for a checkpoint, and does not deadlock without one.
func TestBacklogOfCommittedOutput(t *testing.T) {
	o := collecting(t)
	o.mu.Lock()
	o.streams[stdout()].size = maxBacklog
	o.mu.Unlock()
	full := func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return o.full()
	}
	if o.commitBacklog(t.Context(), func(context.Context) {}); full() {
		t.Error("blocked, although no checkpoint can be taken")
	}
	o.cover(nil)
	if o.commitBacklog(t.Context(), func(context.Context) { o.cover(map[streamKey]int64{stdout(): maxBacklog}) }); !full() {
		t.Error("the limit was raised, although a reader can take the output")
	}
}

// An image says what had not been read, from the start of a line, also after a restart without a reader.
func TestUnreadOutputInImages(t *testing.T) {
	s, rebuilt := running(t), running(t)
	epoch := func(s *Streams, unread int64) State {
		t.Helper()
		s.Pause()
		x, err := s.State()
		if err == nil {
			x, err = s.WithTails(x, State{})
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range x.Counts() {
			if n.Rank == 0 && n.FD == 1 && (n.Bytes != 8 || n.Unread != unread) {
				t.Fatalf("%+v, want %d of 8 bytes unread", n, unread)
			}
		}
		return x
	}
	_, _ = io.WriteString(s.RankEnds(0)["stdout"], "one\ntwo\nthr") // epoch misses what fails
	epoch(s, 8)
	s.Acknowledge(0, 1, 6, 0)
	rebuilt.Pause()
	if err := rebuilt.PutBack(epoch(s, 4), 2, true, nil); err != nil {
		t.Fatal(err)
	}
	x := epoch(rebuilt, 4)

	r := &Reader{out: s.out, at: reader(s.out, 6), follow: true}
	r.at.acks = true
	defer s.out.follow(r.at)()
	asked := make(chan error, 1)
	go func() {
		asked <- r.Copy(t.Context(), func(frames []job.Output) error {
			if len(frames[0].Data) > 0 {
				return nil
			}
			s.Acknowledge(0, 1, frames[0].Offset, 0)
			return io.EOF
		}, nil)
	}()
	s.out.awaitAcks(x.at(), time.Minute)
	epoch(s, 0)
	if err := <-asked; err != nil {
		t.Error(err)
	}
}

// A reader that acknowledges hears of a new incarnation once on each connection, even if nothing was taken
// back. Other readers, such as those of the first release, get no such frame.
func TestIncarnationIsAnnounced(t *testing.T) {
	x := State{Outputs: []outputState{{FD: 1}, {FD: 2}}}
	for name, begin := range map[string]func(*Streams) error{
		"rollback":    func(s *Streams) error { return s.PutBack(x, 2, false, nil) },
		"restart":     func(s *Streams) error { return s.PutBack(x, 2, true, nil) },
		"stays":       func(s *Streams) error { return s.GoOn(x, 2, false, nil) },
		"moves":       func(s *Streams) error { return s.GoOn(x, 2, true, nil) },
		"start again": func(s *Streams) error { return s.StartAgain(2) },
	} {
		t.Run(name, func(t *testing.T) {
			s := running(t)
			expect := func(c *cursor, want ...job.Output) {
				t.Helper()
				if got, _, _, err := s.out.next(c); err != nil || !reflect.DeepEqual(got, want) {
					t.Errorf("frames %+v, %v; want %+v", got, err, want)
				}
			}
			early, late, plain := reader(s.out, 0), reader(s.out, 0), reader(s.out, 0)
			early.acks, late.acks, late.gen = true, true, 2
			expect(early)
			if err := begin(s); err != nil {
				t.Fatal(err)
			}
			for _, c := range []*cursor{early, late} {
				expect(c, job.Output{FD: 1, Gen: 2})
				expect(c)
			}
			expect(plain)
		})
	}
}
