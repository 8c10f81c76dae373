package pause

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process"
)

// captured is the state of one process at an epoch.
type captured struct {
	pid    int // ours
	rank   job.Rank
	image  image.Process
	pages  pages
	times  map[string]float64 // parts of the capture, in ms
	copied int64              // bytes of pages that were copied
	// forced are parts of private mappings that the process may not read.
	forced []kernel.Range
	// unkept is private memory that the program has excluded from checkpoints.
	unkept []kernel.Range

	choice   choice         // of the backing
	apart    []kernel.Range // private memory that a fork does not copy
	child    *proc.Frozen   // the copy that a fork made, to be copied from; nil for none
	later    []kernel.Range // what is copied from child, after the stall
	copyTook time.Duration  // the copy within the stall
}

// captureMaps describes the mappings of p and says which ranges are private
// memory. It finds mappings that cannot be captured.
func captureMaps(p *space, c *captured, files *fileTable, obs *tree.Obstacles) (private []kernel.Range, maps []proc.Map, err error) {
	if maps, err = p.maps(); err != nil {
		return nil, nil, err
	}
	c.image.Maps, c.forced, p.orphaned = make([]image.Mapping, 0, len(maps)), nil, nil
	for i := range maps {
		m := &maps[i]
		v, why := process.Describe(m)
		if why != "" {
			obs.Add(p.Process, "mapping %x-%x %s: %s", m.Start, m.End, m.Path, why)
			continue
		}
		if process.IsSegment(m.Path) && !privateIPC(p.PID) {
			obs.Add(p.Process, "mapping %x-%x %s: System V shared memory outside of an IPC namespace of its own is not supported", m.Start, m.End, m.Path)
		}
		if v.Gone != nil && (files.writes(m, maps) || mapsExecuted(p.PID, m)) {
			v.Kind = image.MapPrivate // see viewObjects
		} else if v.Gone != nil {
			p.orphaned = append(p.orphaned, readable(p.Frozen, m.Range))
		}
		v.ReadOnly = v.Kind == image.MapSharedFile && !mayWrite(m)
		c.image.Maps = append(c.image.Maps, v)
		if process.IsPrivate(&v) {
			private = append(private, m.Range)
			if m.Prot&unix.PROT_READ == 0 {
				c.forced = append(c.forced, m.Range)
			}
		}
	}
	c.apart = apart(c.image.Maps)
	return private, maps, errors.Join(obs.Unsupported(p.Process, process.LookAIO(p.Frozen, c.image.Maps)), noteBirths(p.PID, c.image.Maps))
}

// readable returns the pages of a file mapping that exist: the mapping may be
// longer than the file.
func readable(f *proc.Frozen, r kernel.Range) kernel.Range {
	one := make([]byte, 1)
	n := sort.Search(int(r.Len()/pageSize), func(i int) bool {
		return f.ReadForce(r.Start+uint64(i)*pageSize, one) != nil
	})
	return kernel.Range{Start: r.Start, End: r.Start + uint64(n)*pageSize}
}

// noteBirths records when the mapped files were created, so that a later file with the name and inode
// number of an unmapped one is not mistaken for it. The mappings of a file are consecutive.
func noteBirths(pid int, maps []image.Mapping) error {
	last := &image.MappedFile{}
	for i := range maps {
		f := maps[i].File
		if f == nil || maps[i].Object != 0 || maps[i].Kind != image.MapPrivate && maps[i].Kind != image.MapSharedFile {
			continue
		}
		if f.Path != last.Path || f.Ino != last.Ino {
			last = f
			birth, err := image.Birth(proc.Root(pid) + f.Path)
			if err != nil && !errors.Is(err, unix.ENOENT) { // gone: writing the image reports it
				return fmt.Errorf("mapped file %s: %w", f.Path, err)
			}
			f.Birth = birth
		}
		f.Birth = last.Birth
	}
	return nil
}

// mapKey recognises a mapping from one checkpoint to the next.
type mapKey struct {
	start, ino uint64
	path       string
	shared     bool
}

// maps reads the mappings with their VmFlags. Reading the flags walks the page tables (some
// milliseconds per GB) and they rarely change, so they are read only when there is a new mapping. Later
// madvise(2) calls on a known mapping go unnoticed.
func (q *space) maps() ([]proc.Map, error) {
	list, err := q.Frozen.Maps()
	if err != nil {
		return nil, err
	}
	if q.stale.Swap(false) {
		q.flags = nil
	}
	known := true
	for i := range list {
		m := &list[i]
		if m.Flags, known = q.flags[mapKey{m.Start, m.Ino, m.Path, m.Shared}]; !known {
			break
		}
	}
	if known {
		return list, nil
	}
	if list, err = q.Frozen.SMaps(); err != nil {
		return nil, err
	}
	q.flags = make(map[mapKey][]string, len(list))
	for _, m := range list {
		q.flags[mapKey{m.Start, m.Ino, m.Path, m.Shared}] = m.Flags
	}
	return list, nil
}

// captureProcess describes everything of p except memory, mappings and
// descriptors.
func captureProcess(ctx context.Context, p *tree.Process, c *captured) error {
	im, err := process.LookToKeep(ctx, p.Frozen)
	if err != nil {
		return err
	}
	im.Maps, im.Guards = c.image.Maps, c.image.Guards
	c.image = *im
	return nil
}
