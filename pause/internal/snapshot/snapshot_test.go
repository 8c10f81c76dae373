package snapshot

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/inputs"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/test/progtest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// send starts a snapshot of the frozen processes.
func send(t *testing.T, g *tree.Tree, pool *memory.Pool, opts Options) (*Snapshot, error) {
	t.Helper()
	o := fdtable.Options{Options: fdkind.Options{History: &fdkind.History{}}, Own: Dirs{}.Contain}
	files, err := fdtable.Scan(t.Context(), o, g.List(), &tree.Obstacles{})
	must(t, err)
	defer files.Close()
	s := &Snapshot{Tree: g}
	s.Memory, _ = pool.Begin(image.Identity{})
	t.Cleanup(func() { s.Memory.Release()() })
	return s, s.CaptureSend(t.Context(), files, opts, timing.Parts{})
}

// capture returns a snapshot of the frozen processes.
func capture(t *testing.T, g *tree.Tree, pool *memory.Pool, o Options) *Snapshot {
	t.Helper()
	s, err := send(t, g, pool, o)
	must(t, err)
	_, _, _, err = s.Memory.Wait()
	must(t, err)
	return s
}

// freeze makes a started command rank 2, and freezes it.
func freeze(t *testing.T, cmd *exec.Cmd) (*tree.Tree, *memory.Pool) {
	t.Helper()
	g := tree.New(nil, false)
	pool := memory.NewPool(g, memory.Options{Backing: "copy", Workers: 1})
	t.Cleanup(func() {
		g.Close()
		pool.Close()
		_ = cmd.Wait()
	})
	g.SetRanks([]tree.Rank{{Rank: 2, PID: cmd.Process.Pid}})
	_, err := g.Freeze(t.Context(), 0)
	must(t, err)
	return g, pool
}

// TestStoreAndAdopt: a snapshot keeps a deleted file as it was, knows which page of it changes afterwards,
// and comes back from its image.
func TestStoreAndAdopt(t *testing.T) {
	ctx, want := t.Context(), bytes.Repeat([]byte("x"), 2*image.PageSize)
	file, err := os.CreateTemp(t.TempDir(), "")
	must(t, err)
	defer file.Close()
	_, err = file.Write(want)
	must(t, errors.Join(err, os.Remove(file.Name())))
	cmd := exec.CommandContext(ctx, "sleep", "60")
	cmd.ExtraFiles = []*os.File{file}
	_ = unix.CloseRange(3, ^uint(0), unix.CLOSE_RANGE_CLOEXEC) // what the shell left open
	must(t, cmd.Start())
	g, pool := freeze(t, cmd)

	first := capture(t, g, pool, Options{})
	_, err = file.WriteAt([]byte("y"), image.PageSize)
	must(t, err)

	dir, err := image.OpenJob(t.TempDir(), 1)
	must(t, err)
	defer func() { must(t, dir.Close()) }()
	_, err = first.Store(ctx, &inputs.Cache{}, nil, func(m *image.Manifest) (*image.Writer, func() error, error) {
		m.Node = "n1"
		w, err := dir.Create(image.Identity{Job: 1, Epoch: 1, Incarnation: 1}, image.Options{})
		return w, func() error { return nil }, err
	})
	must(t, err)
	r, err := dir.Open(1, 0)
	must(t, err)
	defer func() { must(t, r.Close()) }()
	s, err := Adopt(g, r, nil, true)
	must(t, err)
	if c := s.Procs[0]; c.Rank != 2 || c.PID != cmd.Process.Pid || c.Pages.Bytes() != first.Procs[0].Pages.Bytes() {
		t.Errorf("adopted rank %d, pid %d with %d bytes", c.Rank, c.PID, c.Pages.Bytes())
	}
	var got []byte
	must(t, s.Objects[0].Pages.Each(ctx, 1, func(_ uint64, data []byte) error { got = append(got, data...); return nil }))
	if !bytes.Equal(got, want) || s.Objects[0].Key != first.Objects[0].Key {
		t.Error("the adopted file is not that of the epoch")
	}
	must(t, first.Settle(r))
	next := capture(t, g, pool, Options{Committed: first.Memory, Shares: true})
	if n := next.Objects[0].Pages.NewBytes(); n != image.PageSize {
		t.Errorf("%d bytes of the file are new, want its second page", n)
	}
}

// A capture that is refused copies nothing: it may be tried again and again.
func TestRefusalCopiesNothing(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), progtest.Build(t, "../../testdata/c/passes.c"), "8", "1")
	out, err := cmd.StdoutPipe() // its other end is outside
	must(t, errors.Join(err, cmd.Start()))
	_, err = out.Read(make([]byte, 1))
	must(t, err)
	g, pool := freeze(t, cmd)
	if _, err := send(t, g, pool, Options{}); !errors.As(err, new(*tree.Refusal)) || pool.InUse() != 0 {
		t.Errorf("%v; buffers take %d bytes", err, pool.InUse())
	}
}
