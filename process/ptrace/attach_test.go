package ptrace

import (
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// TestThreadsEndDuringAttach: a process calls execve or exits when two of its three threads are seized.
func TestThreadsEndDuringAttach(t *testing.T) {
	exe := build(t, "leaves")
	for name, c := range map[string]struct {
		args  []string
		input byte
		want  error
	}{
		"exec":             {nil, 'x', nil},
		"exec in a thread": {[]string{"last"}, 'x', nil},
		"exit":             {nil, 'q', kernel.ErrGone},
	} {
		t.Run(name, func(t *testing.T) {
			p, ctx := start(t, exe, c.args...), testCtx(t)
			var seized []int
			tr := newTracer(t, func(op string, tid int) unix.Errno {
				if op != "ptrace seize" {
					return 0
				}
				if seized = append(seized, tid); len(seized) != 3 {
					return 0
				}
				if _, err := p.in.Write([]byte{c.input}); err != nil {
					t.Error(err)
				}
				for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
					if st, err := procfs.ReadStatus(seized[1]); err != nil || st.State == 'Z' {
						break
					}
				}
				return 0
			})
			f, err := tr.Freeze(ctx, p.pid())
			if err == nil {
				err = f.Thaw(ctx)
			}
			if !errors.Is(err, c.want) {
				t.Fatalf("got %v, want %v", err, c.want)
			}
			if line, err := p.out.ReadString('\n'); c.want == nil && line != "ready\n" {
				t.Errorf("the new program said %q: %v", line, err)
			}
		})
	}
}

// TestIgnoredSignalAtStop: a signal without a handler, which is queued only because the thread is traced,
// does not end a wait.
func TestIgnoredSignalAtStop(t *testing.T) {
	p, ctx := start(t, build(t, "woken"), "epoll", "-1"), testCtx(t)
	awaitEpoll := func() {
		t.Helper()
		for ; ; time.Sleep(time.Millisecond) {
			call, err := procfs.Read(p.pid(), "syscall")
			if err != nil || ctx.Err() != nil || Ended(p.pid()) {
				t.Fatalf("the program does not wait: %s, %v", call, err)
			}
			if strings.HasPrefix(string(call), "232 ") {
				return
			}
		}
	}
	tr := newTracer(t, func(op string, _ int) unix.Errno {
		if op == "ptrace getregs" {
			if err := unix.Kill(p.pid(), unix.SIGCHLD); err != nil {
				t.Error(err)
			}
		}
		return 0
	})
	awaitEpoll()
	if err := cycle(ctx, tr, p.pid()); err != nil {
		t.Fatal(err)
	}
	awaitEpoll()
}
