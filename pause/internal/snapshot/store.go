package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/meter"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/inputs"
)

// Store writes the page files of all processes in parallel, then the manifest. open may add to the
// manifest; it returns the writer, and a function to call when the writer is done. resume, unless it is nil, is
// called as soon as the image needs nothing more from processes that are held.
func (s *Snapshot) Store(ctx context.Context, files *inputs.Cache, resume func() error, open func(*image.Manifest) (*image.Writer, func() error, error)) (_ job.Written, err error) {
	m, err := s.identify(files)
	if err != nil {
		return job.Written{}, err
	}
	helpers, err := files.OpenHelpers(ctx, s.liveRoot(), m, func(i int) string { return executed(s.Procs[i].PID) })
	if err != nil {
		return job.Written{}, err
	}
	defer helpers.Close()
	w, release, err := open(m)
	if err != nil {
		return job.Written{}, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.Abort())
		}
		err = errors.Join(err, release())
	}()
	bytes := s.newBytes()
	if err := w.Plan(bytes, func(see func([]byte) error) error { return s.eachNew(ctx, see) }); err != nil {
		return job.Written{}, err
	}
	ctx, task := meter.Begin(ctx, meter.Write, bytes)
	defer task.End(&err)
	w.Meter(ctx)
	if err := s.storeFiles(ctx, s.pageFiles(files, m, w), resume); err != nil {
		return job.Written{}, err
	}
	if err := helpers.Store(ctx, m, w); err != nil {
		return job.Written{}, err
	}
	s.mu.Lock()
	s.inputs = m.Inputs
	s.mu.Unlock()
	return w.Commit(ctx, m) // it fails if ctx has ended, so a copy that was wiped never becomes an image
}

// identifyMapped identifies the files that c maps. If it has ended since the epoch, those that only its pod has,
// as in /dev/shm, are reached through a process that is left.
func (s *Snapshot) identifyMapped(files *inputs.Cache, c *Process, im *image.Process, seen inputs.Seen) (exe image.MappedFile, maps []image.Mapping, err error) {
	exe, maps, err = files.Identify(s.rootOf(c), im, seen)
	if err != nil && procfs.Ending(c.PID) {
		if i := slices.IndexFunc(s.Procs, func(o *Process) bool { return !procfs.Ending(o.PID) }); i >= 0 {
			return files.Identify(s.rootOf(s.Procs[i]), im, seen)
		}
	}
	return exe, maps, err
}

// identify returns the image's manifest, without inputs and what Writer.Commit sets.
func (s *Snapshot) identify(files *inputs.Cache) (_ *image.Manifest, err error) {
	m, seen := s.Manifest(), inputs.Seen{}
	m.Ranks, m.Descriptions, m.Inputs = map[job.Rank]int{}, slices.Clone(m.Descriptions), nil
	for i, c := range s.Procs {
		im := &m.Processes[i]
		if im.Exe, im.Maps, err = s.identifyMapped(files, c, im, seen); err != nil {
			return nil, fmt.Errorf("rank %d: %w", c.Rank, err)
		}
		if im.PPID == 0 {
			m.Ranks[c.Rank] = im.PID
		}
	}
	m.Host, err = image.LocalHost()
	return m, err
}

// liveRoot returns the file tree of the snapshot's processes, which may be running; ours if all have ended.
func (s *Snapshot) liveRoot() string {
	for _, c := range s.Procs {
		if root := s.rootOf(c); unix.Access(root, unix.F_OK) == nil {
			return root
		}
	}
	return ""
}

// Settle makes the image r the place of the memory. A rollback reads from it what the buffers do not have.
func (s *Snapshot) Settle(r *image.Reader) error {
	s.Scratch.Settle(r)
	for _, c := range s.Procs {
		pr, err := r.Process(c.Image.PID)
		if err != nil {
			return err
		}
		c.Pages.Settle(pr)
	}
	for i, o := range s.Objects {
		pr, err := r.Object(i + 1)
		if err != nil {
			return err
		}
		o.Pages.Settle(pr)
	}
	return nil
}
