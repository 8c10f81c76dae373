package stdio

import (
	"context"
	"io"
	"math/rand/v2"
	"testing"
	"time"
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
