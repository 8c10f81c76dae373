package snapshot

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/fdtable"
	"github.com/lampause/lampause/pause/internal/memory"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// Process is the state of one process at an epoch.
type Process struct {
	PID   int // ours
	Rank  job.Rank
	Image image.Process
	Pages *memory.Copy
}

// captureMaps describes the mappings of p, and finds those that cannot be captured.
func captureMaps(p *tree.Process, c *Process, maps []procfs.Map, files *fdtable.Table, known *births, obs *tree.Obstacles) error {
	c.Image.Maps = make([]image.Mapping, 0, len(maps))
	for i := range maps {
		m := files.ResolveMapping(p.PID, &maps[i])
		v, why := process.Describe(m)
		if why != "" {
			obs.Add(p, "mapping %x-%x %s: %s", m.Start, m.End, m.Path, why)
			continue
		}
		if process.IsSegment(m.Path) && !privateIPC(p.PID) {
			obs.Add(p, "mapping %x-%x %s: System V shared memory outside of an IPC namespace of its own is not supported", m.Start, m.End, m.Path)
		}
		if v.Gone != nil && (files.Writes(m, maps) || mapsExecuted(p.PID, m)) {
			v.Kind = image.MapPrivate // see viewObjects
		}
		v.ReadOnly = (v.Kind == image.MapSharedFile || process.IsSegment(m.Path)) && !MayWrite(m)
		c.Image.Maps = append(c.Image.Maps, v)
	}
	return errors.Join(obs.Unsupported(p, process.LookAIO(p.Frozen, c.Image.Maps)), known.note(p.PID, c.Image.Maps))
}

// births has the results of image.Birth for the mapped files of one capture, whose processes share most of them.
type births struct {
	of sync.Map // by image.MappedFile, with path, device and inode number
}

// note records when the mapped files were created, so that a later file with the name and inode
// number of an unmapped one is not mistaken for it. The mappings of a file are consecutive.
func (b *births) note(pid int, maps []image.Mapping) error {
	last, root := &image.MappedFile{}, procfs.Root(pid)
	for i := range maps {
		f := maps[i].File
		if f == nil || maps[i].Object != 0 || maps[i].Kind != image.MapPrivate && maps[i].Kind != image.MapSharedFile {
			continue
		}
		if f.Path != last.Path || f.Ino != last.Ino {
			last = f
			birth, err := b.find(root, *f)
			if err != nil && !errors.Is(err, unix.ENOENT) { // gone: writing the image reports it
				return fmt.Errorf("mapped file %s: %w", f.Path, err)
			}
			f.Birth = birth
		}
		f.Birth = last.Birth
	}
	return nil
}

func (b *births) find(root string, f image.MappedFile) (string, error) {
	known, _ := b.of.Load(f)
	if birth, ok := known.(string); ok {
		return birth, nil
	}
	birth, err := image.Birth(root + f.Path)
	if err == nil {
		b.of.Store(f, birth)
	}
	return birth, err
}

// captureProcess describes everything of p except memory, mappings and
// descriptors.
func captureProcess(ctx context.Context, p *tree.Process, c *Process, mayHaveOwners []int) error {
	im, err := process.LookToKeep(ctx, p.Frozen, mayHaveOwners)
	if err != nil {
		return err
	}
	im.Maps, im.Guards = c.Image.Maps, c.Image.Guards
	c.Image = *im
	return nil
}

// MayWrite reports whether a mapping is writable, or mprotect(2) can make it so.
func MayWrite(m *procfs.Map) bool { return m.Prot&unix.PROT_WRITE != 0 || m.HasFlag("mw") }
