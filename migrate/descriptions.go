package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/process"
)

// closeDescriptions closes what was made for the processes; they have their
// own descriptors by then, or are gone.
func (b *builder) closeDescriptions() {
	if b.descs != nil {
		_ = b.descs.Close() //nolint:errcheck // nothing was written through them that matters here
	}
	b.closeObjects()
}

func (b *builder) closeObjects() {
	for _, f := range b.objects {
		if f != nil {
			_ = f.Close() //nolint:errcheck // memory, or a file that is checked by its reader
		}
	}
	b.objects = nil
}

// watchFiles gives the inotify instances their watches, when all is done that a program
// would be told of.
func (b *builder) watchFiles() error {
	b.closeObjects()
	for i := range b.m.Descriptions {
		if err := b.descs.Watch(i + 1); err != nil {
			return fmt.Errorf("inotify: %w", err)
		}
	}
	return nil
}

// newDescriptions prepares the descriptions of the image. Files that buildPlaces
// made have no stamp to compare: nobody has written to them.
func (b *builder) newDescriptions() *process.Descriptions {
	want := slices.Clone(b.m.Descriptions)
	for i := range want {
		if d := &want[i]; d.File != nil && b.placed(d.Path) {
			f := *d.File
			f.Stamp, d.File = nil, &f
		}
	}
	return &process.Descriptions{
		Sys: b.cfg.Sys, Want: want, Files: b.cfg.Files, Undone: b.cfg.Undone, Open: b.openDescription, Object: b.openObject,
		Find: func(_ int, path string) (int, error) { return b.openPath(path, unix.O_PATH|unix.O_NOFOLLOW, 0) },
		PID:  b.pidOf, Note: func(text string) { b.noteFile("%s", text) },
	}
}

// buildDescriptions makes every open file description that a process has.
func (b *builder) buildDescriptions(ctx context.Context) error {
	used := b.usedDescriptions()
	for id := range b.m.Descriptions {
		d, id := &b.m.Descriptions[id], id+1
		if !used[id] || b.descs.FD(id) >= 0 || isLate(d) || isMessage(d.Kind) {
			continue // those of processes are made once there are processes
		}
		if err := b.buildOne(ctx, id, d); err != nil {
			return fmt.Errorf("descriptor %s %s: %w", d.Kind, d.Path, err)
		}
	}
	if err := b.buildSockets(); err != nil {
		return err
	}
	for id := range b.m.Descriptions {
		if err := b.descs.Reset(id + 1); err != nil {
			d := &b.m.Descriptions[id]
			return fmt.Errorf("descriptor %s %s: %w", d.Kind, d.Path, err)
		}
	}
	return nil
}

// usedDescriptions returns those that a process has, or that are in flight to
// one.
func (b *builder) usedDescriptions() map[int]bool {
	used := map[int]bool{}
	for i := range b.m.Processes {
		for _, fd := range b.m.Processes[i].FDs {
			used[fd.Desc] = true
		}
	}
	for i := range b.m.Descriptions {
		if u := b.m.Descriptions[i].Unix; u != nil {
			for _, p := range u.Passed {
				for _, id := range p.Descs {
					used[id] = true
				}
			}
		}
	}
	return used
}

func (b *builder) buildOne(ctx context.Context, id int, d *image.Description) error {
	switch d.Kind {
	case image.FDTCP, image.FDListener, image.FDTTY, image.FDExternal:
	default:
		return b.descs.Make(id)
	}
	if b.cfg.Sources == nil {
		return fmt.Errorf("%w: %q comes from outside and nobody gives it", image.ErrMismatch, d.External)
	}
	fd, err := b.cfg.Sources.Descriptor(ctx, id, d)
	if err == nil {
		b.descs.Lend(id, fd)
	}
	return err
}

// openDescription opens the file of a description by its path.
func (b *builder) openDescription(id, flags int) (int, error) {
	d := b.m.Description(id)
	fd, err := b.openPath(d.Path, flags, 0)
	writes := d.File != nil && d.File.Mode&unix.S_IFMT == unix.S_IFREG && flags&unix.O_ACCMODE != unix.O_RDONLY
	if err != nil || !writes || !b.puts() || b.placed(d.Path) || b.cfg.Undone != nil && b.cfg.Undone(d.Path) {
		return fd, err
	}
	if err := checkSame(fd, d.File); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// openObject opens what only the image has, as a description of its own.
func (b *builder) openObject(id int) (int, error) {
	d := b.m.Description(id)
	// The kernel executes no file that is open for writing, but does not count the description
	// that memfd_create(2) returns.
	first := slices.IndexFunc(b.m.Descriptions, func(x image.Description) bool {
		return x.Object == d.Object && x.Kind == image.FDMemfd && x.Flags&(unix.O_ACCMODE|unix.O_SYNC) == unix.O_RDWR
	})
	if first == id-1 {
		return unix.FcntlInt(b.objects[d.Object-1].Fd(), unix.F_DUPFD_CLOEXEC, 0)
	}
	path := fmt.Sprintf("/proc/self/fd/%d", b.objects[d.Object-1].Fd())
	return unix.Open(path, d.OpenFlags()&^unix.O_NOFOLLOW, 0) // the path is a link
}

// pidOf returns the process that a pidfd stands for. For one that had ended and
// was waited for, that is the zombie that openOneLate makes.
func (b *builder) pidOf(d *image.Description) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var pids []int
	for _, q := range b.out.procs {
		pids = append(pids, q.f.PID)
	}
	inner := d.PID
	if inner == 0 {
		inner = b.freePID()
	}
	return proc.Find(pids, inner)
}
