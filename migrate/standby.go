package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/oom"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/anonmem"
	"github.com/lampause/lampause/process/placement"
	"github.com/lampause/lampause/process/proctree"
	"github.com/lampause/lampause/process/ptrace"
)

// Standby is the skeleton of a pod's processes with their bulk (package anonmem), built long before a Restore that
// takes it over. It is frozen throughout, and has no descriptor and no mapping of a file, so it does not depend
// on the job's files. Only processes with bulk have executed their program. It is used by one goroutine at a time.
type Standby struct {
	b       *builder
	held    map[int]*held // by pid, for processes that have executed their program
	version anonmem.Version
	score   []byte // the oom_score_adj that the processes get back
}

// held is the bulk of one process.
type held struct {
	f       *ptrace.Frozen
	img     *image.Process
	maps    []image.Mapping
	nodes   placement.Runs
	present []kernel.Range // the pages of the version; all others are zero
	valid   []kernel.Range // those of them that have their contents
	filled  []kernel.Range // those of them that take memory, whatever their contents
}

// NewStandby builds the skeleton of m from cfg.Seeds, without any memory.
//
// Expected errors: image.ErrMismatch for processes that cannot be built ahead; those of Restore.
func NewStandby(ctx context.Context, cfg Config, m *image.Manifest) (*Standby, error) {
	if err := standbySuits(m); err != nil {
		return nil, err
	}
	score, err := procfs.Read(procfs.Self, "oom_score_adj")
	if err != nil {
		return nil, err
	}
	b := &builder{cfg: cfg, m: m, tree: proctree.Of(m.Processes), out: &Restored{Times: map[string]time.Duration{}}}
	s := &Standby{b: b, held: map[int]*held{}, score: score}
	for i, members := range b.groups() {
		if len(members) == 0 {
			continue
		}
		t := ptrace.NewTracer(cfg.Sys)
		t.Fatal = true
		b.out.tracers = append(b.out.tracers, t)
		seed, err := t.Freeze(ctx, cfg.Seeds[i])
		if err == nil {
			_, err = b.skeleton(ctx, seed, i, members)
			err = errors.Join(err, seed.Thaw(context.WithoutCancel(ctx)))
		}
		if err != nil {
			return nil, errors.Join(err, s.Kill(ctx))
		}
	}
	return s, nil
}

// standbySuits refuses processes that need more than each other from their first moment.
func standbySuits(m *image.Manifest) error {
	if len(m.Containers) > 0 {
		return fmt.Errorf("%w: the processes are in a container", image.ErrMismatch)
	}
	for i := range m.Processes {
		switch p := &m.Processes[i]; {
		case p.Terminal != 0:
			return fmt.Errorf("%w: process %d has a terminal", image.ErrMismatch, p.PID)
		case p.ExeObject != 0 && len(anonmem.Ranges(p.Maps)) > 0:
			return fmt.Errorf("%w: the program of process %d was removed", image.ErrMismatch, p.PID)
		}
	}
	return nil
}

// Fits reports whether s has the processes of m: the same family, and the programs that are now at their paths.
func (s *Standby) Fits(m *image.Manifest) bool {
	if s.Spent() || standbySuits(m) != nil || !sameTree(s.b.tree, proctree.Of(m.Processes)) {
		return false
	}
	return !slices.ContainsFunc(s.b.out.procs, func(p *rebuilt) bool {
		if procfs.Ending(p.f.PID) {
			return true
		}
		now := m.Process(p.img.PID)
		h := s.held[now.PID]
		return h != nil && (now.ExeObject != 0 || !process.SameKernelPages(now, h.img) || !executes(p.f.PID, now.Exe.Path))
	})
}

// sameTree compares two lists in any order.
func sameTree(a, b []proctree.Process) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(p proctree.Process) bool { return !slices.Contains(b, p) })
}

// executes reports whether the program of a process is the file at path.
func executes(pid int, path string) bool {
	is, err1 := os.Stat(procfs.Path(pid, "exe"))
	want, err2 := os.Stat(procfs.Root(pid) + path)
	return err1 == nil && err2 == nil && os.SameFile(is, want)
}

// Spent reports whether s was killed, or taken over by Restore.
func (s *Standby) Spent() bool { return s.b.out.over }

// Version returns the version that s has, or is being brought to.
func (s *Standby) Version() anonmem.Version { return s.version }

// Bytes returns how much memory s has, and how much of its version it lacks.
func (s *Standby) Bytes() (have, lack int64) {
	for _, h := range s.held {
		n := kernel.Total(h.valid)
		have, lack = have+n, lack+kernel.Total(h.present)-n
	}
	return have, lack
}

// Resident returns how much memory s takes, with pages that are outdated.
func (s *Standby) Resident() (n int64) {
	for _, h := range s.held {
		n += kernel.Total(h.filled)
	}
	return n
}

// Advance turns s towards o, which must fit: it changes the mappings, drops the pages that are gone, and returns
// those that Write has to bring. After an error s can only be killed.
//
// Expected errors: those of process.LayoutBare and process.Reshape.
func (s *Standby) Advance(ctx context.Context, o *anonmem.Outline) (anonmem.Pages, error) {
	same, lacking := o.Same, anonmem.Pages{}
	if o.Base != s.version {
		same = nil
	}
	s.version = o.Version
	shape := placement.Expect(o.Shape)
	for _, p := range s.b.out.procs {
		img := shape.Process(p.img.PID)
		next := process.Ahead(img, anonmem.Is)
		h := s.held[img.PID]
		if h == nil && len(next) == 0 {
			continue
		}
		var err error
		if h == nil {
			h = &held{f: p.f, img: img}
			s.held[img.PID], err = h, h.execute(ctx)
		}
		if err == nil {
			err = h.advance(ctx, next, kernel.Intersect(kernel.Joined(o.Present[img.PID]), anonmem.Ranges(img.Maps)), same[img.PID])
		}
		if err == nil {
			h.nodes, err = placement.Of(img.Placement), placement.KeepSmall(ctx, h.f, img, h.present, h.filled)
		}
		if err != nil {
			return nil, fmt.Errorf("process %d: %w", img.PID, err)
		}
		lacking[img.PID] = kernel.Subtract(h.present, h.valid)
	}
	return lacking, nil
}

func (h *held) execute(ctx context.Context) error {
	if err := h.f.Exec(ctx, h.img.Exe.Path, []string{h.img.Comm}, nil); err != nil {
		return err
	}
	oom.MarkExpendable(h.f.PID)
	return process.LayoutBare(ctx, h.f, h.img)
}

func (h *held) advance(ctx context.Context, next []image.Mapping, present, same []kernel.Range) error {
	kept, err := process.Reshape(ctx, h.f, h.maps, next)
	if err != nil {
		return err
	}
	gone := kernel.Subtract(kernel.Intersect(h.present, kept), present)
	h.maps, h.present, h.filled = next, present, kernel.Intersect(kernel.Intersect(h.filled, kept), present)
	h.valid = kernel.Intersect(kernel.Intersect(h.valid, kept), kernel.Intersect(kernel.Joined(same), present))
	if len(gone) == 0 {
		return nil
	}
	mem, err := process.NewMemory(h.f, &image.Process{Maps: next}, false)
	if err != nil {
		return err
	}
	return mem.Drop(ctx, gone)
}

// Write stores pages that Advance asked for. fill gets the function that does so, and may call it from several
// goroutines. What was stored counts even if fill fails.
func (s *Standby) Write(fill func(anonmem.Access) error) error {
	b, stored := s.b, anonmem.Pages{}
	err := fill(func(pid int, local [][]byte, remote []kernel.Range) error {
		h := s.held[pid]
		if h == nil || slices.ContainsFunc(remote, func(r kernel.Range) bool { return !within(h.present, r) }) {
			return fmt.Errorf("%w: memory of process %d that was not asked for", image.ErrCorrupt, pid)
		}
		if err := h.write(local, remote); err != nil {
			return fmt.Errorf("process %d: store memory: %w", pid, err)
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		stored[pid] = append(stored[pid], remote...)
		return nil
	})
	for pid, list := range stored {
		h := s.held[pid]
		h.valid, h.filled = kernel.Joined(slices.Concat(list, h.valid)), kernel.Joined(slices.Concat(list, h.filled))
	}
	return err
}

// write stores the ranges, each from its buffer.
func (h *held) write(local [][]byte, remote []kernel.Range) error {
	var bufs [][]byte
	var ranges []kernel.Range // those that need no NUMA node go in one call
	for i, r := range remote {
		if len(h.nodes) == 0 || within(h.filled, r) {
			bufs, ranges = append(bufs, local[i]), append(ranges, r)
		} else if err := h.nodes.Write(r.Start, local[i], h.f.WriteMem); err != nil {
			return err
		}
	}
	return h.f.WriteMemV(bufs, ranges)
}

// within reports whether r lies in one of the ascending ranges.
func within(list []kernel.Range, r kernel.Range) bool {
	part := clip(list, r)
	return len(part) == 1 && part[0] == r
}

// clip returns the parts of r that lie in the ascending ranges.
func clip(list []kernel.Range, r kernel.Range) (out []kernel.Range) {
	i, _ := slices.BinarySearchFunc(list, r.Start, func(x kernel.Range, at uint64) int { return cmp.Compare(x.End, at+1) })
	for ; i < len(list) && list[i].Start < r.End; i++ {
		out = append(out, kernel.Range{Start: max(list[i].Start, r.Start), End: min(list[i].End, r.End)})
	}
	return out
}

// OutlineOf returns the outline of an image. before, which may be nil, is that of another epoch of the pod.
//
// Expected errors: image.ErrIncomplete.
func OutlineOf(r, before *image.Reader) (*anonmem.Outline, error) {
	m := r.Manifest()
	o := &anonmem.Outline{Version: anonmem.OfEpoch(m.Epoch), Shape: m, Present: anonmem.Pages{}, Same: anonmem.Pages{}}
	if before != nil {
		o.Base = anonmem.OfEpoch(before.Manifest().Epoch)
	}
	for i := range m.Processes {
		p := &m.Processes[i]
		if p.Exited != nil {
			continue
		}
		pages, err := r.Process(p.PID)
		if err != nil {
			return nil, err
		}
		data, zeroes := toStore(p, pages)
		o.Present[p.PID] = kernel.Intersect(kernel.Joined(slices.Concat(data, zeroes)), anonmem.Ranges(p.Maps))
		if before == nil {
			continue
		}
		if old, err := before.Process(p.PID); err == nil {
			_, were := rangesOf(old)
			o.Same[p.PID] = kernel.Intersect(zeroes, were)
			for _, s := range pages.Unchanged(old) {
				o.Same[p.PID] = append(o.Same[p.PID], kernel.Range(s))
			}
		}
	}
	return o, nil
}

// Load is Write from an image.
//
// Expected errors: those of image.PageReader.Each.
func (s *Standby) Load(ctx context.Context, r *image.Reader, pages anonmem.Pages) error {
	return s.Write(func(write anonmem.Access) error {
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(image.Workers())
		all := pages.Bytes()
		for pid, list := range pages {
			g.Go(func() error {
				from, err := r.Process(pid)
				if err != nil {
					return err
				}
				store := func(addr uint64, data []byte) error {
					return write(pid, [][]byte{data}, []kernel.Range{{Start: addr, End: addr + uint64(len(data))}})
				}
				_, zeroes := rangesOf(from)
				workers := share(kernel.Total(list), all)
				err = eachPart(ctx, from, workers, kernel.Subtract(list, zeroes), func(part image.Run, data []byte) error { return store(part.Addr, data) })
				if err != nil {
					return err
				}
				return writeZeroes(ctx, workers, kernel.Intersect(list, zeroes), store)
			})
		}
		return g.Wait()
	})
}

// eachPart is image.PageReader.Each for the pages in the ascending ranges.
func eachPart(ctx context.Context, from *image.PageReader, workers int, list []kernel.Range, fn func(image.Run, []byte) error) error {
	spans := make([]image.Span, len(list))
	for i, r := range list {
		spans[i] = image.Span(r)
	}
	return from.EachOf(ctx, workers, from.Within(spans), func(r image.Run, data []byte) error {
		for _, p := range clip(list, kernel.Range{Start: r.Addr, End: r.End()}) {
			var part []byte
			if !r.Zero {
				part = data[p.Start-r.Addr : p.End-r.Addr]
			}
			if err := fn(image.Run{Addr: p.Start, Pages: uint32(p.Len() / image.PageSize), Zero: r.Zero}, part); err != nil {
				return err
			}
		}
		return nil
	})
}

// Close ends the processes unless Restore has taken them over.
func (s *Standby) Close() error { return s.b.out.Kill() }

// Kill is Close, and waits until the numbers of the processes are free.
func (s *Standby) Kill(ctx context.Context) error {
	if s.Spent() {
		return nil
	}
	err := s.Close()
	for _, p := range s.b.out.procs {
		err = errors.Join(err, ptrace.AwaitReaped(ctx, p.f.PID))
	}
	return err
}
