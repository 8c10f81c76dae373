package network

import (
	"fmt"
	"slices"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/liveness"
)

func TestNear(t *testing.T) {
	for _, c := range []struct {
		self job.PodIndex
		n    int
		want string
	}{
		{0, 1, "[]"},
		{1, 2, "[0]"},
		{2, 4, "[3 0 1]"},
		{19, 20, "[0 1 3 7 15]"},
	} {
		if got := fmt.Sprint(liveness.Near(c.self, c.n)); got != c.want {
			t.Errorf("pod %d of %d asks %s, want %s", c.self, c.n, got, c.want)
		}
	}
	if n := len(liveness.Near(0, 1000)); n != 10 {
		t.Errorf("a pod of 1000 asks %d", n)
	}
}

// Silence counts after some turns, is over with the first answer, and costs few packets.
func TestPaths(t *testing.T) {
	const n = 1000
	p := newPaths(0, n)
	down := map[job.PodIndex]bool{}
	var asked []job.PodIndex
	turn := func() (silent []job.PodIndex, never bool) {
		answers := map[job.PodIndex]bool{}
		for _, o := range asked {
			if !down[o] {
				answers[o] = true
			}
		}
		first := asked == nil
		asked = slices.Clone(p.turn(answers))
		if !first && len(asked) > 2+maxDoubts {
			t.Errorf("%d packets in a turn", len(asked))
		}
		return p.silent()
	}
	for i := range 30 {
		if s, _ := turn(); s != nil {
			t.Fatalf("turn %d: %v are silent", i, s)
		}
	}
	down[4] = true
	turns := 0
	for s, never := turn(); s == nil; s, never = turn() {
		if turns++; turns > 20 {
			t.Fatal("pod 4 is not missed")
		}
		if never {
			t.Error("pod 4 did answer once")
		}
	}
	delete(down, 4)
	if turn(); true {
		if s, _ := turn(); s != nil {
			t.Errorf("%v are silent, and answer", s)
		}
	}
	for _, o := range liveness.Near(0, n) {
		down[o] = true
	}
	for range 200 {
		turn()
	}
	if s, _ := p.silent(); len(s) < maxDoubts {
		t.Errorf("only %v are silent, and nobody answers", s)
	}
}

// A pod that never answered is told from one that went away, and one that could not be
// asked is not missed.
func TestPathsFromTheStart(t *testing.T) {
	p := newPaths(0, 3)
	for range patience + 1 {
		for _, o := range p.turn(map[job.PodIndex]bool{}) {
			if o == 2 {
				p.notAsked(o)
			}
		}
	}
	if s, never := p.silent(); !slices.Equal(s, []job.PodIndex{1}) || !never {
		t.Errorf("%v are silent, never %v", s, never)
	}
}

// A link that was down for a moment has not forgotten whom it reached; a pod that was
// built anew has still to be reached.
func TestPathsAfterAChange(t *testing.T) {
	old := newPaths(0, 3)
	old.turn(nil)
	old.turn(map[job.PodIndex]bool{1: true, 2: true})
	p := newPaths(0, 3)
	p.inherit(nil, nil)
	p.inherit(old, func(o job.PodIndex) bool { return o == 1 })
	for _, c := range []struct {
		silent job.PodIndex
		never  bool
	}{{1, false}, {2, true}} {
		now := newPaths(0, 3)
		now.inherit(p, func(job.PodIndex) bool { return true })
		for range patience + 2 {
			now.turn(map[job.PodIndex]bool{3 - c.silent: true})
			now.known[c.silent].missed++
		}
		if pods, never := now.silent(); len(pods) != 1 || pods[0] != c.silent || never != c.never {
			t.Errorf("silence of pod %d: %v, never %v", c.silent, pods, never)
		}
	}
}
