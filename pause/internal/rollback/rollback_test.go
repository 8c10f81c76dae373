package rollback

import (
	"bufio"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/inputs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/socket"
	"github.com/lampause/lampause/test/progtest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// script is the program testdata/c/script.c of package pause. It is frozen between the test's steps.
type script struct {
	t    *testing.T
	pid  int
	out  *bufio.Reader
	tree *tree.Tree
}

func start(t *testing.T, steps ...string) *script {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), progtest.Build(t, "../../testdata/c/script.c"), steps...)
	out, err := cmd.StdoutPipe()
	must(t, err)
	_ = unix.CloseRange(3, ^uint(0), unix.CLOSE_RANGE_CLOEXEC) // what the shell left open
	must(t, cmd.Start())
	p := &script{t, cmd.Process.Pid, bufio.NewReader(out), tree.New(nil, false)}
	t.Cleanup(func() {
		p.tree.Close()
		_ = cmd.Wait()
	})
	p.tree.SetRanks([]tree.Rank{{PID: p.pid}})
	p.run(0)
	return p
}

// run sends a signal, and returns the output up to the next "wait".
func (p *script) run(sig unix.Signal) (said string) {
	must(p.t, errors.Join(p.tree.Thaw(p.t.Context()), unix.Kill(p.pid, sig)))
	for !strings.HasSuffix(said, "ready\n") {
		line, err := p.out.ReadString('\n')
		must(p.t, err)
		said += line
	}
	_, err := p.tree.Freeze(p.t.Context(), 0)
	must(p.t, err)
	return strings.TrimSuffix(said, "\nready\n")
}

func (p *script) descriptors() *fdtable.Table {
	o := fdtable.Options{Options: fdkind.Options{Stdio: true, History: &fdkind.History{}}, Own: snapshot.Dirs{}.Contain}
	files, err := fdtable.Scan(p.t.Context(), o, p.tree.List(), &tree.Obstacles{})
	must(p.t, err)
	return files
}

// checkpoint returns a rollback to this moment.
func (p *script) checkpoint(own ...string) *Rollback {
	pool, files := memory.NewPool(p.tree, memory.Options{Backing: "copy"}), p.descriptors()
	defer files.Close()
	s := &snapshot.Snapshot{Tree: p.tree}
	s.Memory, _ = pool.Begin(image.Identity{})
	p.t.Cleanup(func() {
		s.Memory.Release()()
		pool.Close()
	})
	must(p.t, s.CaptureSend(p.t.Context(), files, snapshot.Options{Temporary: own, Own: own}, timing.Parts{}))
	_, _, _, err := s.Memory.Wait()
	must(p.t, err)
	return New(s, pool, &inputs.Cache{}, Options{Own: own})
}

// TestStepsRepeat: after a rollback the program finds its shared memory, descriptor and directory as before.
func TestStepsRepeat(t *testing.T) {
	dir := t.TempDir()
	p := start(t, "anon", "poke 0 old", "memfd 5", "wait", "say 0", "poke 0 new", "close 5", "mkdir "+dir+"/new", "wait")
	rb := p.checkpoint(dir)
	p.run(unix.SIGUSR1)
	_, err := rb.Clear(t.Context())
	must(t, err)
	files := p.descriptors()
	var withoutTCP *socket.Restored
	r, err := rb.Run(t.Context(), files, nil, func() (*socket.Restored, error) { return withoutTCP, nil }, timing.Parts{})
	files.Close()
	must(t, err)
	if said := p.run(unix.SIGUSR1); said != "old" || r.Bytes == 0 {
		t.Errorf("the program says %q after %+v", said, r)
	}
}

func TestRefusalChangesNothing(t *testing.T) {
	dir := t.TempDir()
	p := start(t, "memfd 5", "cut 5 4096", "map 5", "wait", "poke 0 new", "close 5", "mkdir "+dir+"/new", "wait", "say 0", "rmdir "+dir+"/new", "wait")
	rb := p.checkpoint(dir)
	p.run(unix.SIGUSR1)
	if lost, err := rb.Clear(t.Context()); len(lost) != 1 || !errors.Is(err, ErrLost) || !errors.As(err, new(*tree.Refusal)) {
		t.Fatalf("ranks %v are lost: %v", lost, err)
	}
	if said := p.run(unix.SIGUSR1); said != "new" {
		t.Errorf("the program says %q", said)
	}
}

// TestChildSignal: a child that is made anew, and forgotten when the rollback is
// refused, leaves the signal of a child's end pending or not, as it was.
func TestChildSignal(t *testing.T) {
	const bit = 1 << (unix.SIGCHLD - 1)
	for _, c := range []struct {
		name, action string
		pending      uint64
		taken        bool // the process id, so that the child cannot be made
	}{
		{"pending", "catch 17", bit, false},
		{"none", "catch 17", 0, false},
		{"ignored", "ignore 17", 0, false},
		{"pending and no child", "catch 17", bit, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := start(t, c.action, "wait")
			free := exec.CommandContext(t.Context(), "true")
			if err := free.Run(); err != nil {
				t.Fatal(err)
			}
			if c.pending != 0 {
				if err := unix.Kill(p.pid, unix.SIGCHLD); err != nil {
					t.Fatal(err)
				}
			}
			q, want := p.tree.Known(p.pid), []image.Zombie{{PID: free.Process.Pid, Status: 7 << 8}}
			if c.taken {
				want[0].PID = p.pid
			}
			forget, err := endAgain(t.Context(), q, want)
			if errors.Is(err, unix.EPERM) {
				t.Skip("process ids cannot be chosen here")
			}
			if (err != nil) != c.taken {
				t.Fatal(err)
			}
			if have, err := process.Zombies(p.pid); !c.taken && !slices.Equal(have, want) {
				t.Errorf("ended children %v, %v, want %v", have, err, want)
			}
			if err := forget(t.Context()); err != nil {
				t.Fatal(err)
			}
			if have, err := process.Zombies(p.pid); len(have) > 0 || err != nil {
				t.Errorf("ended children %v, %v are left", have, err)
			}
			if st, err := procfs.ReadStatus(p.pid); err != nil || st.ShdPnd != c.pending {
				t.Errorf("pending signals %x, %v, want %x", st.ShdPnd, err, c.pending)
			}
		})
	}
}
