package mpirun

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/faketime"
	"github.com/lampause/lampause/test/tier"
)

// send passes text[from:to] in frames of random sizes.
func (r *reader) send(t *testing.T, rnd *rand.Rand, gen job.Incarnation, text string, from, to int) {
	t.Helper()
	for from < to {
		n := min(to-from, 1+rnd.IntN(1+len(text)/10))
		r.take(t, job.Output{FD: 1, Offset: int64(from), Data: []byte(text[from : from+n]), Gen: gen})
		from += n
	}
}

func sorted(text string) []string { return slices.Sorted(strings.Lines(text)) }

// After every rollback the lines, many of them equal, come in another order. Rollbacks end in the
// middle of lines, interrupt each other, and clients take over from each other.
func TestLinesInAnotherOrderAppearOnce(t *testing.T) {
	for seed := range uint64(100) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		width := 3
		if seed%10 == 0 { // several blocks
			width = 40_000
		}
		var text, got string
		for range 60 {
			text += fmt.Sprintf("%d%s\n", rnd.IntN(20), strings.Repeat("x", rnd.IntN(width)))
		}
		want, r, at := sorted(text), newReader(false), 0
		for gen := range job.Incarnation(5) {
			r.replay.merged = seed%3 != 0
			to := at + rnd.IntN(len(text)-at)
			r.send(t, rnd, gen, text, at, to)
			r.send(t, rnd, gen, text, to/2, to) // a new connection
			if rnd.IntN(8) == 0 {
				path, next := filepath.Join(t.TempDir(), "printed"), newReader(false)
				if err := errors.Join(r.replay.release(true), r.replay.handOver(path, nil, 1)); err != nil {
					t.Fatal(err)
				}
				if _, err := next.replay.takeOver(path); err != nil {
					t.Fatal(err)
				}
				got, r = got+r.out.String(), next
			}
			at = rnd.IntN(to + 1)
			fixed := at + strings.IndexByte(text[at:], '\n') + 1
			rest := slices.Collect(strings.Lines(text[fixed:]))
			rnd.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
			text = text[:fixed] + strings.Join(rest, "")
		}
		r.send(t, rnd, 5, text, at, len(text))
		r.end(t)
		if got := sorted(got + r.out.String()); !slices.Equal(got, want) || len(r.notices) > 0 || r.replay.verdict() != nil {
			t.Fatalf("seed %d: %d lines, want %d; %q, %v", seed, len(got), len(want), r.notices, r.replay.verdict())
		}
	}
}

// Binary output and very long lines are exact, also where only checksums are left.
func TestLongLinesAreExact(t *testing.T) {
	for seed := range tier.Pick[uint64](40, 10) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		text := strings.Repeat("abc", rnd.IntN(blockBytes)) + "\n" + strings.Repeat("0", rnd.IntN(4*blockBytes))
		r, at := newReader(false), 0
		for gen := range job.Incarnation(4) {
			to := at + rnd.IntN(len(text)-at)
			r.send(t, rnd, gen, text, at, to)
			for h := &r.replay.stream(control.Stream{FD: 1}).History; len(h.Blocks) > 0 && rnd.IntN(2) == 0; {
				h.forget()
			}
			at = rnd.IntN(to + 1)
		}
		r.send(t, rnd, 4, text, at, len(text))
		if r.end(t); r.out.String() != text || len(r.notices) > 0 || r.replay.verdict() != nil {
			t.Fatalf("seed %d: %d bytes, want %d; %q, %v", seed, r.out.Len(), len(text), r.notices, r.replay.verdict())
		}
	}
}

func TestDifferenceBeyondTheHistoryFails(t *testing.T) {
	r := newReader(false)
	r.take(t, frame(0, 0, strings.Repeat("\n", historyBytes/lineCost+blockBytes)))
	h := &r.replay.stream(control.Stream{FD: 1}).History
	if h.Cost > historyBytes || h.kept() == 0 {
		t.Fatalf("the history takes %d bytes, from offset %d on", h.Cost, h.kept())
	}
	for len(h.Blocks) > 0 { // only saves time
		h.forget()
	}
	r.take(t, frame(0, 0, "new"+strings.Repeat("\n", blockBytes)))
	if r.end(t); !strings.Contains(r.out.String(), "new\n") || r.replay.verdict() == nil {
		t.Errorf("the line is lost, or the output counts as whole: %v", r.replay.verdict())
	}
}

func TestLineOfAKilledRankStaysWhole(t *testing.T) {
	r := newReader(false)
	r.take(t, job.Output{FD: 1, Data: []byte("ze"), EOF: true}, frame(1, 0, "one\n"), frame(0, 0, "zero\n"))
	if r.end(t); r.out.String() != "one\nzero\n" {
		t.Errorf("%q", r.out.String())
	}
}

func TestTornLines(t *testing.T) {
	const whole, torn = "first line\nsecond one\n", "first second one\nline\n"
	for _, c := range []struct {
		name, before, after, added string
		fails                      bool
	}{
		{"torn before", torn, whole + "end\n", "end\n", false},
		{"torn after", whole, torn + "end\n", "end\n", false},
		{"joined", "first linesecond one\n\n", whole, "", false},
		{"among new lines", torn, "new\n" + whole, "new\n" + whole, true},
		{"the same bytes", "rank 1 line 2\n", "rank 2 line 1\nrank 1 line 2\n", "rank 2 line 1\n", false},
		{"a time", "2.5 s\n", "12.5 s\n", "12.5 s\n", true},
	} {
		r := newReader(false)
		r.replay.merged = true
		r.take(t, frame(0, 0, c.before), frame(0, 0, c.after))
		if r.end(t); r.out.String() != c.before+c.added || (r.replay.verdict() != nil) != c.fails {
			t.Errorf("%s: %q, %v", c.name, r.out.String(), r.replay.verdict())
		}
	}
}

// The job never prints as much as before its rollback.
func TestHeldLineAppearsSoon(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var out buffer
		to := &receiver{out: newReplay(newMux(&out, nil, false, nil), nil, nil), acks: newAcks()}
		to.out.merged = true
		to.take(frame(0, 0, "a long warning\n"))
		to.take(frame(0, 0, "ready\n"))
		time.Sleep(2 * tornWait)
		if got := out.String(); got != "a long warning\nready\n" || to.close() != nil {
			t.Errorf("%q", got)
		}
	})
}

func TestPositionDuringAReplayOfStderr(t *testing.T) {
	r := newReader(false)
	r.replay.merged = true
	r.take(t, job.Output{FD: 2, Data: []byte("a\nb\n")}, job.Output{FD: 2, Data: []byte("b\n")})
	if repeats, err := r.replay.unsettled.lower(control.Cursor{}); err != nil || repeats != [3]bool{2: true} {
		t.Errorf("%v, %v", repeats, err)
	}
}

// A checkpoint of a batch job waits for a replay, but not for ever.
func TestPositionDuringAReplay(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r, at := newReader(false), control.Cursor{{FD: 1}: 4}
		r.replay.merged = true
		r.take(t, frame(0, 0, "a\nb\n"), frame(0, 0, "b\na\n"))
		if repeats, err := r.replay.unsettled.lower(at); err != nil || repeats[1] || at.String() != "0.1:4" {
			t.Errorf("caught up: %v, %v", at, err)
		}
		r.take(t, job.Output{FD: 1, Offset: 2, Gen: 2})
		if _, err := r.replay.unsettled.lower(at); !errors.Is(err, errReplaying) {
			t.Errorf("rolled back: %v", err)
		}
		time.Sleep(settleWait)
		if repeats, err := r.replay.unsettled.lower(at); err != nil || !repeats[1] || at.String() != "0.1:2" {
			t.Errorf("later: %v, %v", at, err)
		}
	})
}
