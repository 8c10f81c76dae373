package pause

import (
	"context"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/snapshot"
	"github.com/lampause/lampause/pause/internal/tree"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
)

// Writer is a regular file that the ranks have open for writing.
type Writer struct {
	PID    int    // a process that has it, as the ranks see it
	FD     int    // its number there
	Path   string // set in their place if it is in flight in a message, or was opened under another path
	Append bool   // nothing but its end can be written
	Update bool   // may well be changed in place: it can be read, too, or is not written at its end
	Leased bool   // has a lease that another open of the file would break

	Lowest, Highest int // of the numbers that processes have for it; Lowest is -1 while it is in flight

	Map    bool // a shared mapping of Path that is writable or can be made so, not a descriptor
	Imaged bool // that mapping is writable, so the checkpoint has the contents of the file
}

// Writers lists the files that the ranks have open for writing, one for each time that they were
// opened, and those that they can write through a mapping. Precondition: Freeze has succeeded, and the ranks are frozen.
func (p *Pod) Writers() ([]Writer, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inventory == nil {
		return nil, fmt.Errorf("list open files: %w", ErrOrder)
	}
	var out []Writer
	for _, d := range p.inventory.Descs {
		o := d.Holders[0]
		if !d.Writable() || o.Stat.Nlink == 0 {
			continue
		}
		w := Writer{Append: o.Info.Flags&unix.O_APPEND != 0, Leased: d.Exclusive()}
		w.Update = d.Flags&unix.O_ACCMODE == unix.O_RDWR || !w.Append && o.Info.Pos != o.Stat.Size
		w.Lowest, w.Highest = numbers(d)
		if o.P.PID == os.Getpid() || o.Inside != "" || o.Renamed {
			if w.Path = o.Link; strings.HasSuffix(o.Link, fdkind.DeletedSuffix) {
				continue
			}
		} else {
			st, err := procfs.ReadStatus(o.P.PID)
			if err != nil {
				return nil, err
			}
			w.PID, w.FD = st.Inner(), o.Num
		}
		out = append(out, w)
	}
	mapped, err := p.mappedWriters()
	return append(out, mapped...), err
}

// mappedWriters lists the files that can be written through a mapping, each once.
func (p *Pod) mappedWriters() (out []Writer, err error) {
	writable := map[string]bool{}
	err = p.tree.Each(context.Background(), func(_ context.Context, q *tree.Process) error {
		_, err := p.pool.Maps(q) // they are kept
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, q := range p.tree.List() {
		if q.Frozen == nil {
			continue
		}
		list, err := p.pool.Maps(q)
		if err != nil {
			return nil, err
		}
		for i := range list {
			if m := p.inventory.ResolveMapping(q.PID, &list[i]); m.Shared && !m.Gone && snapshot.MayWrite(m) && strings.HasPrefix(m.Path, "/") && !strings.HasPrefix(m.Path, "/dev/") {
				if f := p.tree.Containers.Mapped(q.PID, image.MappedFile{Path: m.Path, Ino: m.Ino}); !image.ContainerOnly(f.Path) {
					writable[f.Path] = writable[f.Path] || m.Prot&unix.PROT_WRITE != 0
				}
			}
		}
	}
	for _, path := range slices.Sorted(maps.Keys(writable)) {
		out = append(out, Writer{Path: path, Update: true, Map: true, Imaged: writable[path]})
	}
	return out, nil
}

func numbers(d *fdkind.Description) (lowest, highest int) {
	lowest = math.MaxInt
	for _, h := range d.Holders {
		n := h.Num
		if h.P.PID == os.Getpid() {
			n = -1
		}
		lowest, highest = min(lowest, n), max(highest, n)
	}
	return lowest, highest
}

// Frozen returns the processes of p that are frozen, for lampause's own injections between two steps.
func Frozen(p *Pod) (all []*ptrace.Frozen) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, q := range p.tree.List() {
		if q.Frozen != nil {
			all = append(all, q.Frozen)
		}
	}
	return all
}
