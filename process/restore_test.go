package process

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// state is a process as Look finds it, with two threads.
func state() *image.Process {
	rights := &image.Rights{UID: [4]uint32{1000, 1000, 1000, 1000}}
	return &image.Process{
		PID: 7, Umask: 0o22, Cwd: "/", Dumpable: 1,
		Actions: make([]image.SigAction, 64),
		Rlimits: []image.Rlimit{{Resource: 7, Cur: 1024, Max: 4096}},
		Threads: []image.Thread{
			{TID: 7, Comm: "a", Affinity: []uint64{3}, RobustLen: 24, Rights: rights},
			{TID: 8, Comm: "b", Affinity: []uint64{3}, RobustLen: 24, Rights: rights},
		},
	}
}

func signal(n byte) []byte {
	info := make([]byte, 128)
	info[0] = n
	return info
}

// TestDifferences: what must change, in which order, and what a second look may
// find different.
func TestDifferences(t *testing.T) {
	for _, c := range []struct {
		what       string
		have, want func(p *image.Process)
		first      string // changes, those that move in brackets
	}{
		{what: "nothing"},
		{what: "handler", want: func(p *image.Process) { p.Actions[9].Handler = 1 }, first: "handler of signal 10"},
		{what: "no handler for KILL", want: func(p *image.Process) { p.Actions[8].Handler = 1 }},
		{what: "a running timer", want: func(p *image.Process) { p.ITimers[0].ValueUS = 5 }, first: "[interval timer 0]"},
		{what: "a timer that shall not run", have: func(p *image.Process) { p.ITimers[0].ValueUS = 5 }, first: "interval timer 0"},
		{
			what: "a timer made since, one deleted since",
			have: func(p *image.Process) { p.PTimers = []image.PosixTimer{{ID: 1}} },
			want: func(p *image.Process) { p.PTimers = []image.PosixTimer{{ID: 0, ValueNS: 9}} }, first: "timer 1, timer 0, [timer 0]",
		},
		{
			what: "pending signals come after timers, limits and rights last",
			want: func(p *image.Process) {
				p.Pending, p.ITimers[0].ValueUS, p.Rlimits[0].Cur = [][]byte{signal(10)}, 5, 1
				p.Threads[1].Rights = &image.Rights{}
			},
			first: "[pending signals], [pending signals], [interval timer 0], pending signal 10, limit nofile (ulimit -n), thread 8: rights, whether it may dump core",
		},
		{
			what:  "a signal that came since",
			have:  func(p *image.Process) { p.Pending = [][]byte{signal(14), signal(10)} },
			want:  func(p *image.Process) { p.Pending = [][]byte{signal(10)} },
			first: "[pending signals], [pending signals], [pending signal 10]",
		},
		{
			what:  "a node with fewer processors",
			want:  func(p *image.Process) { p.Threads[0].Affinity = []uint64{15} },
			first: "[thread 7: processor affinity]",
		},
		{
			what:  "bound to one processor since",
			have:  func(p *image.Process) { p.Threads[0].Affinity = []uint64{4} },
			first: "thread 7: processor affinity",
		},
		{
			what:  "on its signal stack",
			have:  func(p *image.Process) { p.Threads[0].AltStack = image.AltStack{SP: 4096, Size: 9000} },
			want:  func(p *image.Process) { p.Threads[0].AltStack = image.AltStack{SP: 4096, Size: 9000, Flags: 1} },
			first: "",
		},
	} {
		have, want := state(), state()
		if c.have != nil {
			c.have(have)
		}
		if c.want != nil {
			c.want(want)
		}
		var got []string
		for _, d := range differences(have, want) {
			if d.moving {
				d.what = "[" + d.what + "]"
			}
			got = append(got, d.what)
		}
		if s := strings.Join(got, ", "); s != c.first {
			t.Errorf("%s: %s, want %s", c.what, s, c.first)
		}
	}
}

// TestKindOfWhatIsLeft: only what has a known, harmless cause is reported as harmless.
func TestKindOfWhatIsLeft(t *testing.T) {
	for l, want := range map[Left]job.NoteKind{
		{}: job.NoteState, {Shared: true}: job.NoteFile, {Speed: true}: job.NoteAttribute, {Denied: true}: job.NoteAttribute,
	} {
		if got := l.Note("").Kind; got != want {
			t.Errorf("%+v: %s, want %s", l, got, want)
		}
	}
}
