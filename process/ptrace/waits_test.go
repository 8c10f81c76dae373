package ptrace

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/test/progtest"
)

// TestWaitsEndInTime stops a program again and again, in less time than its
// calls wait for. The program itself says whether each of them ended neither
// too early nor changed; here they have to end at all while the stops go on.
func TestWaitsEndInTime(t *testing.T) {
	for _, obstacle := range []string{"none", "trap", "filter"} {
		t.Run(obstacle, func(t *testing.T) { waitsEndInTime(t, obstacle) })
	}
}

func waitsEndInTime(t *testing.T, obstacle string) {
	t.Helper()
	const every = 120 * time.Millisecond
	p := start(t, build(t, "waits"), "800", "2", obstacle)
	tr := newTracer(t, nil)
	said := rest(p)
	for range 60 { // nine times as long as they wait
		err := cycle(testCtx(t), tr, p.pid())
		if refused := obstacle != "none" && errors.Is(err, ErrUnsupported); err != nil && !refused && !errors.Is(err, kernel.ErrGone) {
			t.Fatal(err)
		}
		select {
		case out := <-said:
			if !strings.HasSuffix(out, "fine\n") {
				t.Errorf("program said %q", out)
			}
			t.Log(strings.ReplaceAll(out, "\n", ", "))
			return
		case <-time.After(every):
		}
	}
	_ = p.cmd.Process.Signal(unix.SIGTERM)
	t.Fatalf("calls wait for ever; these ended: %q", <-said)
}

// rest sends all that p still says when it ends.
func rest(p *program) <-chan string {
	said := make(chan string, 1)
	go func() {
		b, _ := io.ReadAll(p.out)
		said <- string(b)
	}()
	return said
}

// TestWaitsAfterFaults makes each call of a stop fail once: whatever fails, the
// program's calls go on as they should.
func TestWaitsAfterFaults(t *testing.T) {
	p := start(t, build(t, "waits"), "1500", "2")
	said := rest(p)
	var fault progtest.Fault
	tr := newTracer(t, fault.Hook)
	n := 0
	for hit := "first"; hit != ""; {
		n++
		fault.Arm(n)
		f, err := tr.Freeze(testCtx(t), p.pid())
		if err == nil {
			err = f.Thaw(testCtx(t))
		}
		if errors.Is(err, kernel.ErrGone) {
			break // it was through before us
		}
		if hit = fault.Arm(0); hit == "" && err != nil {
			t.Fatal(err)
		}
	}
	select {
	case out := <-said:
		if !strings.HasSuffix(out, "fine\n") {
			t.Errorf("program said %q", out)
		}
	case <-time.After(20 * time.Second):
		_ = p.cmd.Process.Signal(unix.SIGTERM)
		t.Errorf("calls wait for ever; these ended: %q", <-said)
	}
	t.Logf("%d calls", n-1)
}

// TestSignalDuringStop: a signal that comes while a program is stopped interrupts
// the call that it waits in, as it would have without the stop: a program that
// looks for what its handler noted would wait for ever.
func TestSignalDuringStop(t *testing.T) {
	exe := build(t, "woken")
	for _, c := range []struct {
		call, ms string
		in       []string // what it is to the kernel
	}{{"epoll", "-1", []string{"232"}}, {"epoll", "60000", []string{"232"}}, {"socket", "60000", []string{"45", "7"}}} {
		for stops := 1; stops <= 3; stops++ {
			t.Run(fmt.Sprint(c.call, c.ms, "/", stops), func(t *testing.T) {
				p := start(t, exe, c.call, c.ms)
				said := rest(p)
				tr := newTracer(t, nil)
				for n := 1; n <= stops; n++ {
					for ctx := testCtx(t); ; {
						b, err := procfs.Read(p.pid(), "syscall")
						if err != nil || ctx.Err() != nil {
							t.Fatal(string(b), err)
						}
						if nr, _, _ := strings.Cut(string(b), " "); slices.Contains(c.in, nr) {
							break
						}
					}
					f, err := tr.Freeze(testCtx(t), p.pid())
					if err != nil {
						t.Fatal(err)
					}
					if n == stops {
						if err := unix.Kill(p.pid(), unix.SIGUSR1); err != nil {
							t.Fatal(err)
						}
					}
					if err := f.Thaw(testCtx(t)); err != nil {
						t.Fatal(err)
					}
				}
				select {
				case out := <-said:
					if out != "fine\n" {
						t.Errorf("program said %q", out)
					}
				case <-time.After(5 * time.Second):
					t.Error("the call waits on")
					_ = p.cmd.Process.Kill()
					<-said
				}
			})
		}
	}
}
