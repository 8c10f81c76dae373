package wishes

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

const python = "/usr/bin/python3"

// part is a running testdata/part.c.
type part struct {
	t   *testing.T
	pid int
	in  io.Writer
	out *bufio.Scanner
}

// inEach runs a test with each program that speaks with us: one for each language.
func inEach(t *testing.T, test func(t *testing.T, start func(t *testing.T, around string) *part)) {
	t.Run("C", func(t *testing.T) {
		t.Parallel()
		path := progtest.Build(t, filepath.Join("testdata", "part.c"))
		test(t, func(t *testing.T, around string) *part { return startPart(t, around, path) })
	})
	t.Run("Python", func(t *testing.T) {
		t.Parallel()
		if _, err := os.Stat(python); err != nil {
			t.Skip(err)
		}
		test(t, func(t *testing.T, around string) *part {
			return startPart(t, around, python, "-B", filepath.Join("testdata", "part.py"))
		})
	})
}

func startPart(t *testing.T, around string, argv ...string) *part {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), Env+"="+around)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	p := &part{t: t, pid: cmd.Process.Pid, in: in, out: bufio.NewScanner(out)}
	p.want("ready")
	return p
}

// line returns the next one that the program prints.
func (p *part) line() string {
	p.t.Helper()
	if !p.out.Scan() {
		p.t.Fatalf("the program has ended: %v", p.out.Err())
	}
	return p.out.Text()
}

func (p *part) want(lines ...string) {
	p.t.Helper()
	for _, l := range lines {
		if got := p.line(); got != l {
			p.t.Fatalf("the program says %q, want %q", got, l)
		}
	}
}

func (p *part) order(words ...string) {
	p.t.Helper()
	for _, w := range words {
		p.say(w)
		p.want("done")
	}
}

func (p *part) say(word string) {
	p.t.Helper()
	if _, err := fmt.Fprintln(p.in, word); err != nil {
		p.t.Fatal(err)
	}
}

func find(t *testing.T, pids ...int) *Programs {
	t.Helper()
	p, err := Find(t.Context(), pids)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// soon is a context for waits that are to fail.
func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// objection returns the only one of an error.
func objection(t *testing.T, err error) Objection {
	t.Helper()
	var r *Refusal
	if !errors.As(err, &r) || len(r.Objections) != 1 {
		t.Fatalf("want one objection, got %v", err)
	}
	return r.Objections[0]
}

// TestCallbacks: the last one comes first before, and last after.
func TestCallbacks(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		if n := find(t, p.pid).Len(); n != 0 {
			t.Fatalf("%d programs take part before they said so", n)
		}
		p.order("register")
		all := find(t, p.pid, os.Getpid())
		if all.Len() != 1 {
			t.Fatalf("%d programs take part, want 1", all.Len())
		}
		for _, after := range []struct {
			event Event
			name  string
		}{{Continued, "continue"}, {RolledBack, "rollback"}, {Restarted, "restart"}} {
			if err := all.Prepare(t.Context()); err != nil {
				t.Fatal(err)
			}
			p.want("second before", "first before")
			all.Tell(after.event)
			if err := all.Answers(t.Context()); err != nil {
				t.Fatal(err)
			}
			p.want("first "+after.name, "second "+after.name)
		}
	})
}

// TestSections: a checkpoint waits for those inside, and they for a checkpoint.
func TestSections(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		for _, with := range []string{"callbacks", "none"} {
			t.Run(with, func(t *testing.T) {
				p := start(t, Around(""))
				if with == "callbacks" {
					p.order("register")
				}
				p.order("enter")
				all := find(t, p.pid)
				if o := objection(t, all.Prepare(soon(t))); !strings.Contains(o.String(), ") is in a critical section") || len(all.Inside()) != 1 {
					t.Errorf("%v", o)
				}
				all.Tell(Continued)
				if err := all.Answers(t.Context()); err != nil {
					t.Fatal(err)
				}
				p.order("leave")
				if err := all.Prepare(t.Context()); err != nil || len(all.Inside()) != 0 {
					t.Fatal(err, all.Inside())
				}
				if with == "callbacks" {
					p.want("second before", "first before")
				}
				p.order("visit")
				all.Tell(Continued)
				if with == "callbacks" {
					p.want("first continue", "second continue")
				}
				p.want("inside")
			})
		}
	})
}

// TestFailure: a callback that fails or hangs is named, and all go on.
func TestFailure(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		p.order("register", "fail")
		all := find(t, p.pid)
		if o := objection(t, all.Prepare(t.Context())); o.Callback != "sec?ond" || !strings.HasPrefix(o.Why, "failed: it returned ") || o.PID != p.pid {
			t.Errorf("%+v", o)
		}
		all.Tell(Continued)
		p.want("second before", "second continue")
		p.order("go on", "hang")
		if o := objection(t, all.Prepare(soon(t))); o.Callback != "sec?ond" || o.Why != "has not returned" {
			t.Errorf("%+v", o)
		}
		all.Tell(Continued)
		if o := objection(t, all.Answers(soon(t))); o.Why != "has not returned" {
			t.Errorf("%+v", o)
		}
		p.want("second before")
		p.order("go on")
		p.want("second continue")
		if err := all.Prepare(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

// TestStopped: nobody waits for a process that cannot answer.
func TestStopped(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		p.order("register")
		all := find(t, p.pid)
		if err := unix.Kill(p.pid, unix.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		for !ptrace.GroupStopped(p.pid) {
			time.Sleep(time.Millisecond)
		}
		if o := objection(t, all.Prepare(t.Context())); o.Why != "has not returned, as the process is stopped" {
			t.Errorf("%+v", o)
		}
		all.Tell(Continued)
		if err := unix.Kill(p.pid, unix.SIGCONT); err != nil {
			t.Fatal(err)
		}
		if err := all.Prepare(t.Context()); err != nil {
			t.Fatal(err)
		}
		p.want("second before", "first before")
	})
}

// TestStoppedAfterRestart: whoever is stopped when it is told that it is back at a checkpoint
// hears that in the end, also when another checkpoint was tried and given up meanwhile.
func TestStoppedAfterRestart(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		p.order("register")
		all := find(t, p.pid)
		if err := unix.Kill(p.pid, unix.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		for !ptrace.GroupStopped(p.pid) {
			time.Sleep(time.Millisecond)
		}
		all.Tell(Restarted)
		if err := all.Close(); err != nil {
			t.Fatal(err)
		}
		all = find(t, p.pid)
		if o := objection(t, all.Prepare(t.Context())); !strings.Contains(o.Why, "has not returned since") {
			t.Errorf("%+v", o)
		}
		all.Tell(Continued)
		if err := unix.Kill(p.pid, unix.SIGCONT); err != nil {
			t.Fatal(err)
		}
		if err := all.Answers(t.Context()); err != nil {
			t.Fatal(err)
		}
		p.say("go on")
		p.want("first restart", "second restart", "done")
		if err := all.Prepare(t.Context()); err != nil {
			t.Fatal(err)
		}
		p.want("second before", "first before")
	})
}

// TestSignals: the thread of the callbacks leaves all signals to others but those of the C
// library, without which setuid() hangs.
func TestSignals(t *testing.T) {
	p := startPart(t, Around(""), progtest.Build(t, filepath.Join("testdata", "part.c")))
	p.order("register")
	p.say("signals")
	p.want("open: 32 33")
}

// TestFindDuringExec: a program that is replaced at that moment is no obstacle.
func TestFindDuringExec(t *testing.T) {
	p := startPart(t, Around(""), progtest.Build(t, filepath.Join("testdata", "part.c")))
	p.say("exec")
	for range 1000 {
		all, err := Find(t.Context(), []int{p.pid})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(all.answers(t.Context(), ""), all.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestAbandoned: the program finds out that lampause was killed in the middle.
func TestAbandoned(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		for _, with := range []string{"callbacks", "none"} {
			t.Run(with, func(t *testing.T) {
				p := start(t, Around(""))
				p.order("enter", "leave")
				if with == "callbacks" {
					p.order("register")
				}
				all := find(t, p.pid)
				if err := all.Prepare(t.Context()); err != nil {
					t.Fatal(err)
				}
				if with == "callbacks" {
					p.want("second before", "first before")
				}
				p.order("visit")
				if err := all.Close(); err != nil {
					t.Fatal(err)
				}
				if with == "callbacks" {
					p.want("first continue", "second continue")
				}
				p.want("inside")
			})
		}
	})
}

// TestAlone: two who want to checkpoint a program do so in turns.
func TestAlone(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		p.order("register")
		first := find(t, p.pid)
		_, err := Find(soon(t), []int{p.pid})
		if o := objection(t, err); !strings.Contains(o.Why, "by somebody else") {
			t.Errorf("%+v", o)
		}
		if err := first.Close(); err != nil {
			t.Fatal(err)
		}
		find(t, p.pid)
	})
}

// TestFork: a child has neither the callbacks nor the sections of its parent.
func TestFork(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		p.order("register")
		p.say("fork")
		child, err := strconv.Atoi(strings.TrimPrefix(p.line(), "child "))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Kill(child, unix.SIGKILL) })
		all := find(t, child)
		if err := all.Prepare(t.Context()); err != nil || all.Len() != 1 {
			t.Fatal(err, all.Len())
		}
		p.want("child before")
		all.Tell(Continued)
		p.want("child continue")
		if err := find(t, p.pid).Prepare(t.Context()); err != nil {
			t.Fatal(err)
		}
		p.want("second before", "first before")
	})
}

// TestClosed: a program that closed the descriptor is named, not passed over. It keeps
// nobody else from hearing that they are back at a checkpoint.
func TestClosed(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		p.order("register", "close")
		if o := objection(t, find(t, p.pid).Prepare(t.Context())); !strings.Contains(o.Why, "closed the descriptor") {
			t.Errorf("%+v", o)
		}
		other := start(t, Around(""))
		other.order("register")
		all := find(t, p.pid, other.pid)
		all.Tell(Restarted)
		if o := objection(t, all.Answers(t.Context())); o.PID != p.pid || !strings.Contains(o.Why, "closed the descriptor") {
			t.Errorf("%+v", o)
		}
		other.want("first restart", "second restart")
	})
}

// TestCut: nobody can take the memory away under our feet.
func TestCut(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		p.order("register")
		p.say("cut")
		p.want("-1")
	})
}

// TestNobody: where lampause is not, nothing is there.
func TestNobody(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, "")
		p.order("register", "enter", "leave")
		p.say("ask")
		p.want("0")
		tasks, err := procfs.Tasks(p.pid)
		if err != nil || len(tasks) != 1 || find(t, p.pid).Len() != 0 {
			t.Errorf("%d threads, %v", len(tasks), err)
		}
	})
}

// TestArrival: who hears it is told of the first call of a program, once.
func TestArrival(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		name := strings.ReplaceAll(t.Name(), "/", "-") + strconv.Itoa(os.Getpid())
		r, err := Hear(Here(name), os.Getuid())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = r.Close() })
		p := start(t, Around(name))
		if len(r.Come()) > 0 {
			t.Error("it takes part before it said so")
		}
		p.order("enter", "leave")
		<-r.Come()
		p.order("register")
		if len(r.Come()) > 0 {
			t.Error("it said so twice")
		}
	})
}

// TestRequests: only the own user is heard, and everybody is told whether anybody hears.
func TestRequests(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		name := fmt.Sprintf("lampause-test-%d-%s", os.Getpid(), filepath.Base(t.Name()))
		p := start(t, Around(name))
		p.say("ask")
		p.want("-1")
		syscall.ForkLock.RLock() // until its execve, the child of a parallel test would keep the name in use
		defer syscall.ForkLock.RUnlock()
		for _, c := range []struct {
			uid   int
			heard bool
		}{{os.Getuid(), true}, {-1, true}, {os.Getuid() + 1, false}} {
			r, err := Hear(name, c.uid)
			if err != nil {
				t.Fatal(err)
			}
			p.say("ask")
			p.want("0")
			if c.heard {
				<-r.Come()
			}
			if err := r.Close(); err != nil {
				t.Fatal(err)
			}
			select {
			case <-r.Come():
				t.Errorf("user %d is heard as %d", os.Getuid(), c.uid)
			default:
			}
		}
	})
}

// unkept returns the memory that a checkpoint would leave out now.
func (p *part) unkept() []kernel.Range {
	p.t.Helper()
	maps, err := procfs.Maps(p.pid)
	if err != nil {
		p.t.Fatal(err)
	}
	sys := kernel.New(nil)
	ranges, err := Unkept(p.pid, maps, func(addr uint64, b []byte) error { return sys.ReadMem(p.pid, addr, b) })
	if err != nil {
		p.t.Fatal(err)
	}
	return ranges
}

// TestUnkept: only whole pages are left out, and rebuilt ones only when callbacks know.
func TestUnkept(t *testing.T) {
	tier.Engine(t)
	inEach(t, func(t *testing.T, start func(t *testing.T, around string) *part) {
		p := start(t, Around(""))
		p.order("register")
		p.say("drop")
		at, err := strconv.ParseUint(strings.TrimPrefix(p.line(), "0x"), 16, 64)
		if err != nil {
			t.Fatal(err)
		}
		all := find(t, p.pid)
		pages := func(want ...uint64) {
			t.Helper()
			var list []uint64
			for _, r := range p.unkept() {
				for a := r.Start; a < r.End; a += 4096 {
					list = append(list, (a-at)/4096)
				}
			}
			if !slices.Equal(list, want) {
				t.Errorf("pages %v are not kept, want %v", list, want)
			}
		}
		pages(1, 2, 3, 5, 7, 8)
		if err := all.Prepare(t.Context()); err != nil {
			t.Fatal(err)
		}
		pages(1, 2, 3, 4, 5, 7, 8)
		all.Tell(Continued)
		if err := all.Answers(t.Context()); err != nil {
			t.Fatal(err)
		}
		pages(1, 2, 3, 5, 7, 8)
	})
}

// TestArrays: of a Python program's arrays only what it named is left out, however they lie in
// memory, and whenever Python frees them.
func TestArrays(t *testing.T) {
	tier.Engine(t)
	if err := exec.CommandContext(t.Context(), python, "-c", "import numpy").Run(); err != nil {
		t.Skipf("%s with numpy is not installed: %v", python, err)
	}
	p := startPart(t, Around(""), python, "-B", filepath.Join("testdata", "arrays.py"))
	for _, tt := range []struct {
		array   string
		dropped bool
	}{
		{"columns", true},
		{"read-only", true},
		{"every other row", false},
		{"kept by a view", false},
		{"forgotten", false},
	} {
		p.say(tt.array)
		var at, size, got, want uint64
		if _, err := fmt.Sscan(p.line(), &at, &size); err != nil {
			t.Fatal(err)
		}
		for _, r := range p.unkept() {
			if from, to := max(r.Start, at), min(r.End, at+size); from < to {
				got += to - from
			}
		}
		if tt.dropped {
			want = (at+size)&^4095 - (at+4095)&^4095
		}
		if got != want {
			t.Errorf("%s: %d of %d bytes are left out, want %d", tt.array, got, size, want)
		}
		p.say("keep")
		p.want("freed")
	}
}
