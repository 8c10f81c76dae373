package memory

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/test/progtest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// program is one of pause's test programs, with a pool for it.
type program struct {
	t    *testing.T
	pid  int
	out  *bufio.Reader
	tree *tree.Tree
	pool *Pool
}

func start(t *testing.T, sys *kernel.Sys, o Options, name string, args ...string) *program {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), progtest.Build(t, "../../testdata/c/"+name+".c"), args...)
	// With rseq the kernel writes the number of the core into the memory that the tests compare.
	cmd.Env = append(cmd.Environ(), "GLIBC_TUNABLES=glibc.pthread.rseq=0")
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	p := &program{t: t, pid: cmd.Process.Pid, out: bufio.NewReader(out), tree: tree.New(sys, false)}
	p.pool = NewPool(p.tree, o)
	t.Cleanup(func() {
		p.tree.Close()
		p.pool.Close()
		_ = cmd.Wait()
	})
	p.tree.SetRanks([]tree.Rank{{PID: p.pid}})
	p.tell(0)
	return p
}

// tell lets the program run, sends it a signal and waits for a line.
func (p *program) tell(sig unix.Signal) {
	must(p.t, errors.Join(p.tree.Thaw(p.t.Context()), unix.Kill(p.pid, sig)))
	_, err := p.out.ReadString('\n')
	must(p.t, err)
}

func (p *program) freeze() *tree.Process {
	_, err := p.tree.Freeze(p.t.Context(), 0)
	must(p.t, err)
	return p.tree.Known(p.pid)
}

func (p *program) layout() *image.Process {
	maps, err := p.pool.Maps(p.freeze())
	must(p.t, err)
	im := &image.Process{}
	for i := range maps {
		v, _ := process.Describe(&maps[i])
		im.Maps = append(im.Maps, v)
	}
	return im
}

// capture takes an epoch, and leaves the program frozen.
func (p *program) capture() (s *Epoch, c *Copy, backing string) {
	ctx, q, im, obs := p.t.Context(), p.freeze(), &image.Process{}, &tree.Obstacles{}
	s, _ = p.pool.Begin(image.Identity{})
	p.t.Cleanup(func() { s.Release()() })
	done, err := s.Start(ctx, false, timing.Parts{})
	must(p.t, err)
	defer func() { must(p.t, done()) }()
	c, err = s.Process(ctx, q, im, func([]procfs.Map) error { *im = *p.layout(); return nil }, obs, timing.Parts{})
	must(p.t, errors.Join(err, s.Fill(ctx, obs), obs.Err()))
	_, _, backing, err = s.Wait()
	must(p.t, err)
	return s, c, backing
}

// TestRestore: each backing keeps the memory of its epoch while the program changes it, and puts it back.
func TestRestore(t *testing.T) {
	for _, backing := range []string{"copy", backingFork, backingDisk} {
		t.Run(backing, func(t *testing.T) {
			ctx, p := t.Context(), start(t, nil, Options{Backing: backing}, "passes", "8", "1")
			_, c, how := p.capture()
			if !strings.HasPrefix(how, backing) || (p.pool.InUse() == 0) != (backing != "copy") {
				t.Errorf("kept by %q in buffers of %d bytes", how, p.pool.InUse())
			}
			array := slices.MaxFunc(c.Ranges(), func(a, b kernel.Range) int { return cmp.Compare(a.Len(), b.Len()) })
			read := func() []byte {
				data := make([]byte, 4<<20)
				must(t, p.freeze().Frozen.ReadForce(array.Start, data))
				return data
			}
			want := read()
			p.tell(unix.SIGUSR1)
			if bytes.Equal(read(), want) {
				t.Fatal("the program has changed nothing")
			}
			r, err := p.pool.Restore(ctx, p.freeze(), p.layout(), c, nil)
			must(t, err)
			must(t, r.Write(ctx, 2))
			if !bytes.Equal(read(), want) {
				t.Error("the memory is not that of the epoch")
			}
		})
	}
}

// TestObjectOverBudget: an object without room stays in place only if it cannot change there.
func TestObjectOverBudget(t *testing.T) {
	for _, w := range []Writers{Anyone, PodOnly, Immutable} {
		s, _ := NewPool(tree.New(nil, false), Options{Budget: 1, MayLinger: true}).Begin(image.Identity{})
		closed := 0
		_, err := s.Object(t.Context(), 1, w, []kernel.Range{{End: pageSize}}, nil, func() { closed++ })
		if errors.Is(err, ErrBudget) != (w == Anyone) || (s.Held() != "") != (w == PodOnly) {
			t.Errorf("writers %d: %v, held because %q", w, err, s.Held())
		}
		if s.Release()(); closed != 1 {
			t.Errorf("writers %d: closed %d times", w, closed)
		}
	}
}
