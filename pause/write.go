package pause

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/podapi"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// write stores the tentative epoch while the ranks run. The mutex is not held meanwhile: a reference
// count keeps the memory alive.
func (p *Pod) write(ctx context.Context, epoch job.Epoch, x Extra, dir *image.JobDir, o image.Options) (*job.Written, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	snap, done, again, err := p.beginWrite(ctx, epoch, cancel)
	if err != nil || again != nil {
		return again, err
	}
	context.AfterFunc(ctx, func() { p.stopWaiting(snap, true) }) // store may hang with the disk
	written, err := p.store(ctx, snap, x, dir, o)
	var r *image.Reader
	if needsImage := snap.mem.EndWrite(); needsImage && err == nil {
		r, err = p.open(dir, epoch, p.cfg.Pod)
	}
	defer func() { closeImage(r) }() // after the unlock
	done()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case epoch == p.thrift.last:
		err = gaveWay()
	case err == nil && p.state.Tentative != epoch:
		return nil, fmt.Errorf("pause: write: epoch %d was given up: %w", epoch, ErrUnknownEpoch)
	case r != nil:
		r = p.giveImage(snap, r)
		err = snap.settle(p.cfg.Backing == BackingDisk)
	}
	if err != nil {
		return nil, fmt.Errorf("pause: write epoch %d: %w", epoch, err)
	}
	p.state.Written = true
	p.written = &written
	if snap.brake != nil || p.lingers() {
		if _, err := p.relieve(); err != nil { // before the ranks go on
			p.cfg.Log.Warn().Err(err).Msg("copies of memory are kept although it is short")
		}
		snap.brake.release()
		snap.brake = nil
	}
	if err := p.endLinger(ctx); err != nil {
		return nil, fmt.Errorf("pause: write epoch %d: resume the ranks: %w", epoch, err)
	}
	return &written, nil
}

// store completes the copy of an epoch, and writes what the committed image does not have.
func (p *Pod) store(ctx context.Context, snap *snapshot, x Extra, dir *image.JobDir, o image.Options) (job.Written, error) {
	id := image.Identity{Job: p.cfg.Job, Pod: p.cfg.Pod, Epoch: snap.epoch, Incarnation: p.cfg.Incarnation}
	if err := snap.mem.Finish(ctx); err != nil {
		return job.Written{}, err
	}
	inc := p.increment(snap)
	p.compareObjects(snap, &inc)
	if inc.base == 0 && p.cfg.ReuseInputs && o.Compression == image.CompressNone {
		inc.base = epochWithCopies(ctx, dir, id)
	}
	written, err := snap.store(ctx, p.cfg, x, &p.files, inc, func() (*image.Writer, func() error, error) { return inc.begin(dir, id, o) })
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		p.files.inputs.tighten()
	}
	if snap.record != nil {
		written.Outside = snap.record.Outside
	}
	return written, err
}

// beginWrite checks that the epoch can be written, and keeps its memory until done is called; again is
// the earlier result if the epoch is already written. cancel is called if the epoch has to give way.
func (p *Pod) beginWrite(ctx context.Context, epoch job.Epoch, cancel context.CancelCauseFunc) (_ *snapshot, done func(), again *job.Written, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, acts, err := step(p.state, Event{podapi.OpWrite, epoch})
	if err != nil {
		return nil, nil, nil, fmt.Errorf("pause: %w", err)
	}
	if len(acts) == 0 {
		return nil, nil, p.written, nil
	}
	if epoch == p.thrift.last {
		return nil, nil, nil, fmt.Errorf("pause: write epoch %d: %w", epoch, gaveWay())
	}
	if p.tentative == nil || !p.tentative.whole {
		return nil, nil, nil, fmt.Errorf("pause: write: epoch %d is not whole: %w", epoch, ErrOrder)
	}
	if p.state.Phase == Captured {
		if p.tentative.record != nil && p.tentative.record.Open() {
			return nil, nil, nil, fmt.Errorf("pause: write epoch %d: connections lack the marks that Resume brings: %w", epoch, ErrOrder)
		}
		if err := p.tentative.pair(nil); err != nil {
			return nil, nil, nil, fmt.Errorf("pause: write epoch %d: %w", epoch, err)
		}
		p.tentative.mem.CopyLater(ctx)
	}
	p.tentative.writes = append(p.tentative.writes, cancel)
	return p.tentative, p.tentative.use(), nil, nil
}

// store writes the page files of all processes in parallel, then the manifest.
func (s *snapshot) store(ctx context.Context, cfg Config, x Extra, files *identities, inc increment, open func() (*image.Writer, func() error, error)) (_ job.Written, err error) {
	m, err := s.manifest(cfg, x, files)
	if err != nil {
		return job.Written{}, err
	}
	w, release, err := open()
	if err != nil {
		return job.Written{}, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.Abort())
		}
		err = errors.Join(err, release())
	}()
	if err := w.Reserve(inc.bytes(s)); err != nil {
		return job.Written{}, err
	}
	eg, ectx := errgroup.WithContext(ctx)
	eg.SetLimit(2) // the ranks need the cores
	eg.Go(func() error { return files.inputs.record(ectx, &cfg, s.tree(), m, w) })
	for _, c := range s.procs {
		eg.Go(func() error {
			return c.pages.Store(ectx, inc.same[c.pid], func() (*image.PageWriter, error) { return w.Process(c.image.PID) })
		})
	}
	for i, o := range s.objects {
		same := inc.objects[i+1]
		if exe := s.executable(i + 1); exe != nil && w.BaseExecutes(i+1, exe) {
			same = o.pages.Ranges()
		}
		eg.Go(func() error {
			return o.pages.Store(ectx, same, func() (*image.PageWriter, error) { return w.Object(i + 1) })
		})
	}
	if err := cmp.Or(eg.Wait(), s.undisturbed()); err != nil {
		return job.Written{}, err
	}
	s.mu.Lock()
	s.inputs = m.Inputs
	s.mu.Unlock()
	return w.Commit(ctx, m) // it fails if ctx has ended, so a copy that giveWay wiped never becomes an image
}

// identities caches the identities of files, so that each is read once and not at every checkpoint. It
// is safe for concurrent use.
type identities struct {
	mu    sync.Mutex
	known map[string]identified

	inputs inputFiles
}

// identified is a file that was read, and how it looked then.
type identified struct {
	file image.MappedFile
	mod  time.Time
}

// get identifies the file at path of process pid; if the process is gone, it looks in our own file
// tree, which is the same.
func (x *identities) get(pid int, path string) (image.MappedFile, error) {
	f, err := x.below(proc.Root(pid), path)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ESRCH) {
		return x.below("", path)
	}
	return f, err
}

// below identifies the file at path below a root directory.
func (x *identities) below(root, path string) (image.MappedFile, error) {
	full := root + path
	st, err := os.Stat(full)
	if err != nil {
		return image.MappedFile{}, err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if k, ok := x.known[path]; ok && k.mod.Equal(st.ModTime()) && k.file.Size == st.Size() && k.file.Ino == inode(st) {
		return k.file, nil
	}
	f, err := image.IdentifyFile(full)
	if err != nil {
		return f, err
	}
	f.Path = path
	if x.known == nil {
		x.known = map[string]identified{}
	}
	x.known[path] = identified{f, st.ModTime()}
	return f, nil
}

func inode(st os.FileInfo) uint64 {
	if s, ok := st.Sys().(*syscall.Stat_t); ok {
		return s.Ino
	}
	return 0
}

// identifyFiles completes the files of the mappings with build-ids and sizes. It
// reads the files, so it is not done during the stall. When a file was replaced
// since then, there is no image: the next epoch takes its pages from memory.
func (x *identities) identifyFiles(c *captured) (exe image.MappedFile, maps []image.Mapping, err error) {
	exe = c.image.Exe
	if c.image.ExeObject == 0 {
		if exe, err = x.get(c.pid, exe.Path); err != nil {
			return exe, nil, err
		}
	}
	maps = append(maps, c.image.Maps...)
	for i := range maps {
		if maps[i].File == nil || maps[i].Object != 0 {
			continue
		}
		f, err := x.get(c.pid, maps[i].File.Path)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return exe, nil, err
		}
		if was := maps[i].File; err != nil || f.Ino != was.Ino || was.Birth != "" && f.Birth != was.Birth {
			return exe, nil, &Refusal{Retry: true, Obstacles: []string{fmt.Sprintf("mapped file %s was replaced while the image was written", was.Path)}}
		}
		maps[i].File = &f
	}
	return exe, maps, nil
}
