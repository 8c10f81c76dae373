package callbacks

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/wishes"
	"github.com/lampause/lampause/test/progtest"
)

// bench is a pod with one process, rank 3, and what is said of it.
type bench struct {
	*Programs
	t     *testing.T
	in    io.Writer
	out   *bufio.Scanner
	here  chan struct{}
	asked chan struct{}
	said  chan string
}

// with starts testdata/agree.c.
func with(t *testing.T, patience time.Duration, args ...string) *bench {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), progtest.Build(t, filepath.Join("testdata", "agree.c")), args...)
	b := &bench{t: t, here: make(chan struct{}, 9), asked: make(chan struct{}, 9), said: make(chan string, 9)}
	b.Programs = New(Config{
		Processes: func() (map[int]string, error) { return map[int]string{cmd.Process.Pid: "rank 3"}, nil }, Patience: patience,
		Waits:  func(text string) { b.said <- "waits: " + text },
		Failed: func(text string) { b.said <- "failed: " + text },
		Log:    zerolog.New(zerolog.NewTestWriter(t)),
	})
	if err := b.Listen(Listener{Here: func() { b.here <- struct{}{} }, Asked: func(context.Context) { b.asked <- struct{}{} }}); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	over := make(chan error)
	go func() { over <- b.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-over; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
	cmd.Env = append(os.Environ(), wishes.Env+"="+wishes.Around(Name))
	in, err := cmd.StdinPipe()
	out, oerr := cmd.StdoutPipe()
	if err := errors.Join(err, oerr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	b.in, b.out = in, bufio.NewScanner(out)
	return b
}

// say gives the program an order and waits until it is carried out.
func (b *bench) say(word string) {
	b.t.Helper()
	if _, err := fmt.Fprintln(b.in, word); err != nil {
		b.t.Fatal(err)
	}
	b.wants("done 0")
}

func (b *bench) back(e wishes.Event, still bool) {
	b.t.Helper()
	if err := b.Back(b.t.Context(), e, still); err != nil {
		b.t.Fatal(err)
	}
}

func (b *bench) wants(lines ...string) {
	b.t.Helper()
	for _, want := range lines {
		if !b.out.Scan() || b.out.Text() != want {
			b.t.Fatalf("the program says %q, want %q", b.out.Text(), want)
		}
	}
}

// What the program prints of an event.
const before, goesOn, rolledBack, restarted = "1", "2", "3", "4"

// TestAgreed: the callback is asked before a checkpoint, and hears of its end and of ways back.
func TestAgreed(t *testing.T) {
	b := with(t, 0)
	if b.Known() || b.Unasked() {
		t.Error("there are programs that take part before one has said so")
	}
	b.say("register")
	<-b.here
	for range 2 {
		if !b.Unasked() {
			t.Error("nobody has to be asked")
		}
		if err := b.Prepare(t.Context()); err != nil || b.Unasked() {
			t.Fatalf("%v, still to be asked: %t", err, b.Unasked())
		}
		b.wants(before)
		b.Continue()
		b.wants(goesOn)
		b.Continue() // a repetition
	}
	b.back(wishes.RolledBack, false)
	b.wants(rolledBack)
	b.back(wishes.Restarted, true)
	b.wants(restarted)
	<-b.here
	<-b.here
	b.say("ask")
	<-b.asked
	if len(b.said) > 0 {
		t.Error(<-b.said)
	}
}

// TestLateArrival: who comes after the others were asked has to be asked, too.
func TestLateArrival(t *testing.T) {
	b := with(t, 0)
	if err := b.Prepare(t.Context()); err != nil || b.Unasked() {
		t.Fatalf("%v, to be asked: %t", err, b.Unasked())
	}
	b.say("register")
	if !b.Unasked() {
		t.Error("the checkpoint goes on without asking who has come")
	}
	b.Continue()
	if err := b.Prepare(t.Context()); err != nil || b.Unasked() {
		t.Errorf("%v, to be asked: %t", err, b.Unasked())
	}
	b.wants(before)
}

// TestNotToldOfTheWayBack: that is an error, after which nobody has been told, and the ranks may
// not go on. A later try may succeed.
func TestNotToldOfTheWayBack(t *testing.T) {
	b := with(t, 0)
	b.say("register")
	<-b.here
	whose, _ := b.Processes()
	other, err := wishes.Find(t.Context(), slices.Collect(maps.Keys(whose)))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := b.Back(ctx, wishes.Restarted, false); !errors.Is(err, podapi.ErrRetry) {
		t.Errorf("somebody else is at work there: %v", err)
	}
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	b.back(wishes.RolledBack, false)
	b.wants(rolledBack)
}

// TestClosedDescriptor: a program that can no longer be told of a way back keeps a checkpoint from
// being taken, also when it was asked. One that is back without it is named, and no obstacle.
func TestClosedDescriptor(t *testing.T) {
	b := with(t, 0)
	b.say("register")
	<-b.here
	if err := b.Prepare(t.Context()); err != nil || b.Unasked() {
		t.Fatalf("%v, to be asked: %t", err, b.Unasked())
	}
	b.wants(before)
	b.say("close")
	if !b.Unasked() {
		t.Error("the checkpoint goes on, and nobody could tell the program of a way back to it")
	}
	b.Continue()
	b.wants(goesOn)
	b.back(wishes.RolledBack, false)
	const want = "failed: rank 3 (agree) has closed the descriptor by which lampause reaches its callbacks"
	if got := <-b.said; got != want {
		t.Errorf("said %q, want %q", got, want)
	}
}

// TestContinueLater: callbacks are not blamed for the time in which their ranks wait for an image.
func TestContinueLater(t *testing.T) {
	b := with(t, 0)
	b.say("register")
	<-b.here
	if err := b.Prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	b.wants(before)
	b.cfg.Patience = time.Nanosecond
	b.ContinueLater()
	b.wants(goesOn)
	if <-b.last.over; len(b.said) > 0 {
		t.Error(<-b.said)
	}
}

func TestStoppedProgramIsNotBlamed(t *testing.T) {
	b := with(t, time.Minute)
	b.say("register")
	if err := b.Prepare(t.Context()); err != nil {
		t.Fatal(err)
	}
	b.wants(before)
	whose, _ := b.Processes()
	for pid := range whose {
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		for !ptrace.GroupStopped(pid) {
			time.Sleep(time.Millisecond)
		}
		b.Continue()
		if failed := b.Await(t.Context()); len(failed)+len(b.said) > 0 {
			t.Errorf("a stopped program is blamed: %q", failed)
		}
		if err := syscall.Kill(pid, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
	}
	b.wants(goesOn)
}

// TestSection: who is in a critical section is named while the checkpoint waits, and when it
// is given up. A later try may succeed.
func TestSection(t *testing.T) {
	b := with(t, 200*time.Millisecond)
	b.say("enter")
	err := b.Prepare(t.Context())
	const who = "rank 3 (agree) is in a critical section"
	if said := <-b.said; said != "waits: "+who || !errors.Is(err, podapi.ErrRetry) || err.Error() != who+": "+podapi.ErrRetry.Error() {
		t.Errorf("said %q, %v", said, err)
	}
	b.say("leave")
	if err := b.Prepare(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestOddCallbacks: a callback that fails or hangs is named, and the program goes on.
func TestOddCallbacks(t *testing.T) {
	const name = `callback "licence" of rank 3 (agree) `
	for _, c := range []struct{ event, how, prepare, after string }{
		{before, "fail", name + "failed: it returned 7", ""},
		{before, "hang", name + "has not returned", ""},
		{goesOn, "fail", "", "failed: " + name + "failed: it returned 7"},
		{goesOn, "hang", "", "failed: " + name + "has not returned"},
	} {
		t.Run(c.event+c.how, func(t *testing.T) {
			b := with(t, 200*time.Millisecond, c.event, c.how)
			b.say("register")
			err := b.Prepare(t.Context())
			b.wants(before)
			if got := fmt.Sprint(err); c.prepare != "" && got != c.prepare || c.prepare == "" && err != nil || errors.Is(err, podapi.ErrRetry) {
				t.Errorf("prepare: %v", err)
			}
			b.Continue()
			if c.after == "" {
				return
			}
			b.wants(goesOn)
			if got := <-b.said; got != c.after {
				t.Errorf("after it: %q", got)
			}
		})
	}
}

// A callback may take longer than the patience while it closes connections, as that of --fabric does.
func TestCallbackThatClosesConnections(t *testing.T) {
	b := with(t, 3*time.Second, before, "close")
	b.say("register")
	if err := b.Prepare(t.Context()); err != nil {
		t.Error(err)
	}
	b.Continue()
}

// TestInterrupted: an order that is not wanted any more ends at once, and nobody is blamed.
func TestInterrupted(t *testing.T) {
	b := with(t, time.Hour)
	b.say("enter")
	why := errors.New("given up for stop")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(why)
	if err := b.Prepare(ctx); !errors.Is(err, why) {
		t.Error(err)
	}
}
