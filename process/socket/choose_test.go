package socket

import (
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// limitFDs leaves a party so many free descriptors.
func (p *party) limitFDs(free int) {
	p.t.Helper()
	open, err := procfs.FDs(p.pid())
	must(p.t, err)
	slices.Sort(open)
	var l unix.Rlimit
	must(p.t, unix.Prlimit(p.pid(), unix.RLIMIT_NOFILE, nil, &l))
	l.Cur = uint64(slices.Index(open, heldAt) + 1 + free) // those above it do not count
	must(p.t, unix.Prlimit(p.pid(), unix.RLIMIT_NOFILE, &l, nil))
}

// TestLeftOnTheSwitch: one end's reason keeps a connection from being promoted, for as long as it lasts.
func TestLeftOnTheSwitch(t *testing.T) {
	for name, set := range map[string]func(p *party, fit bool){
		"another program": func(p *party, fit bool) {
			p.s.promoted.only = func(int) bool { return fit }
			p.fill(0, 8)
		},
		"not answered yet": func(p *party, fit bool) {
			if p.s.promoted.only = func(int) bool { return true }; fit {
				p.fill(0, 8)
			}
		},
		"too many":       func(p *party, fit bool) { p.s.promoted.most = map[bool]int{true: 1}[fit] },
		"no descriptors": func(p *party, fit bool) { p.limitFDs(map[bool]int{true: spareFDs}[fit]) },
	} {
		t.Run(name, func(t *testing.T) {
			ps, hosts := idlePair(t, 0, nil)
			sent := ps[0].fill(0, 1000)
			hosts.joined = func() { t.Error("the hosts are asked for a connection") }
			set(ps[1], false)
			mustCheckpoint(t, ps, 0)
			hosts.joined = nil
			set(ps[1], true)
			mustCheckpoint(t, ps, 1)
			ps[1].reads(0, sent, false)
		})
	}
}

// TestRests: hosts that give no connections, as behind a firewall, are asked ever more rarely.
func TestRests(t *testing.T) {
	ps, hosts := idlePair(t, 0, nil)
	var asked []int
	for n := 1; n < 16; n++ {
		hosts.refuse = func(string) bool {
			asked = append(asked, n)
			return true
		}
		mustCheckpoint(t, ps, 0)
	}
	if asked = slices.Compact(asked); !slices.Equal(asked, []int{1, 2, 4, 8}) {
		t.Errorf("asked at checkpoints %v", asked)
	}
	hosts.refuse = nil
	mustCheckpoint(t, ps, 1)
}
