package restores

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/lampause/lampause/pause"
)

func anyBacking() *rapid.Generator[pause.Backing] {
	return rapid.SampledFrom([]pause.Backing{pause.BackingCopy, pause.BackingFork, pause.BackingDisk})
}

// family is what the test knows of the puppet's processes.
type family struct {
	alive []int
	born  int
}

// change has one process do something to the tree.
func (f *family) change(t *rapid.T, p *puppet, verbs ...string) {
	who, verb := rapid.SampledFrom(f.alive).Draw(t, "process"), rapid.SampledFrom(verbs).Draw(t, "verb")
	other := rapid.IntRange(0, f.born-1).Draw(t, "other")
	switch {
	case verb == "fork" && f.born == 64, verb == "exit" && who == 0:
		return
	case verb == "fork":
		f.alive, f.born = append(slices.Clip(f.alive), f.born), f.born+1
	case verb == "exit":
		f.alive = slices.DeleteFunc(slices.Clone(f.alive), func(n int) bool { return n == who })
	}
	p.do(who, verb, other)
}

// ids returns what the processes say of themselves and their zombies.
func (f *family) ids(p *puppet) string {
	var lines []string
	for _, who := range f.alive {
		lines = append(lines, p.do(who, "ids"))
	}
	return strings.Join(lines, "\n")
}

// Whatever fork, exit, wait, setsid, setpgid and subreapers make of a tree is restored, and never refused. A
// rollback undoes new processes and changes of groups; it may refuse the rest.
func TestRandomTrees(t *testing.T) {
	program := build(t)
	reversible := []string{"fork", "newgroup", "joingroup", "joingroup", "subreaper"}
	all := append([]string{"fork", "fork", "fork", "exit", "exit", "setsid", "setsid", "wait"}, reversible...)
	rapid.Check(t, func(t *rapid.T) {
		p := start(t, program, anyBacking().Draw(t, "backing"), rapid.Bool().Draw(t, "session"))
		f := family{alive: []int{0}, born: 1}
		for range 2 {
			if rapid.Bool().Draw(t, "standby") {
				p.keepStandby()
			}
			for range 30 {
				f.change(t, p, all...)
			}
			want := f.ids(p)
			check := func(after string) {
				if got := f.ids(p); got != want {
					t.Fatalf("after the %s:\n%s\nwant:\n%s", after, got, want)
				}
			}
			p.checkpoint()
			check("checkpoint")
			later, verbs := f, rapid.SampledFrom([][]string{reversible, all, {"wait", "wait", "newgroup", "joingroup"}}).Draw(t, "verbs")
			for range rapid.IntRange(0, 10).Draw(t, "changes") {
				later.change(t, p, verbs...)
			}
			if err := p.rollBack(); err == nil {
				check("rollback")
			} else if len(verbs) == len(reversible) && !strings.Contains(err.Error(), "whose founder has exited") {
				t.Fatal(err)
			}
			p.restart()
			check("restart")
		}
	})
}
