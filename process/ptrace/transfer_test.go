package ptrace

import (
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/test/progtest"
)

// TestTransfersComplete stops a program whose blocking calls are half done, with and without progress in
// between. With "trap" it refuses injected calls; with "faults" each call of a stop fails once.
func TestTransfersComplete(t *testing.T) {
	exe := progtest.Build(t, "../../batch/internal/proctool/testdata/transfers.c")
	for _, mode := range []string{"plain", "trap", "faults"} {
		t.Run(mode, func(t *testing.T) {
			p := start(t, exe, mode)
			fault := progtest.Fault{Sites: &progtest.Sites{}}
			tr := newTracer(t, fault.Hook)
			for n := range 39 * 3 {
				if n%3 == 0 {
					_, werr := p.in.Write([]byte{0})
					if line, err := p.out.ReadString('\n'); !strings.HasSuffix(line, " ok\n") {
						t.Fatalf("program said %q: %v", line, errors.Join(werr, err))
					}
				}
				if mode == "faults" {
					fault.Arm(1)
				}
				f, err := tr.Freeze(testCtx(t), p.pid())
				if err == nil {
					err = f.Thaw(testCtx(t))
				}
				if fault.Arm(0) == "" && err != nil {
					t.Fatalf("stop %d: %v", n, err)
				}
			}
			if err := p.in.Close(); err != nil {
				t.Fatal(err)
			}
			if out := <-rest(p); !strings.HasSuffix(out, "fine\n") {
				t.Errorf("program said %q", out)
			}
		})
	}
}

// TestTransfersEndShort: what ends an undisturbed write early also ends a resumed one, with the right count.
func TestTransfersEndShort(t *testing.T) {
	exe := build(t, "short")
	for cause, end := range map[string]func(*program) error{
		"handler": func(p *program) error { return unix.Tgkill(p.pid(), p.pid(), unix.SIGUSR1) },
		"closed":  func(p *program) error { return p.in.Close() },
		"timeout": func(*program) error { return nil },
	} {
		t.Run(cause, func(t *testing.T) {
			p, tr, ctx := start(t, exe, cause), newTracer(t, nil), testCtx(t)
			f, err := tr.Freeze(ctx, p.pid())
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(end(p), f.Thaw(ctx)); err != nil {
				t.Fatal(err)
			}
			said := make(chan string, 1)
			go func() {
				line, _ := p.out.ReadString('\n') // empty if it has died
				said <- line
			}()
			for ; len(said) == 0; time.Sleep(20 * time.Millisecond) {
				if err := cycle(ctx, tr, p.pid()); err != nil {
					t.Fatal(err)
				}
			}
			if line := <-said; line != "fine\n" {
				t.Errorf("program said %q", line)
			}
		})
	}
}

// TestRepeatedCallIsNoTransfer gives threads the registers of a stop that comes just before their call is repeated.
func TestRepeatedCallIsNoTransfer(t *testing.T) {
	p, tr, ctx := start(t, build(t, "short"), "closed"), newTracer(t, nil), testCtx(t)
	f, err := tr.Freeze(ctx, p.pid())
	if err != nil {
		t.Fatal(err)
	}
	writers := 0
	for _, th := range f.Threads {
		if shapeOf(&th.Regs) == noTransfer {
			continue
		}
		writers++
		again := &Thread{TID: th.TID, Regs: th.Regs}
		arch.SetNextCall(&again.Regs, arch.Call(&th.Regs))
		arch.SetPC(&again.Regs, arch.PC(&th.Regs)-arch.SyscallLen)
		if err := f.readTransfer(again); err != nil || shapeOf(&again.Regs) != noTransfer {
			t.Errorf("the number of the call counts as bytes: %v", err)
		}
	}
	if err := f.Thaw(ctx); err != nil || writers == 0 {
		t.Errorf("%d threads in a write: %v", writers, err)
	}
}
