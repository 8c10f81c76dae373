package migrate

import (
	"context"
	"encoding/binary"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/fdkind"
	"github.com/lampause/lampause/process/ptrace"
	"github.com/lampause/lampause/process/socket/datagram"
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
	_ = b.objects.store.Close() //nolint:errcheck // memory, or files that are checked by their readers
}

// newDescriptions prepares the descriptions of the image. Files that buildPlaces made count as
// restored: nothing has written to them.
func (b *builder) newDescriptions() *process.Descriptions {
	procs := make([]*image.Process, len(b.m.Processes))
	for i := range procs {
		procs[i] = &b.m.Processes[i]
	}
	var guard process.Guard
	if b.cfg.Guard != nil {
		guard = b.cfg.Guard()
	}
	return &process.Descriptions{
		Sys: b.cfg.Sys, Want: b.m.Descriptions, Procs: procs, Root: b.root, Files: b.cfg.Files, Abstract: b.cfg.Abstract,
		Undone: func(path string) bool {
			return b.placed(path) || image.ContainerOnly(path) || b.cfg.Undone != nil && b.cfg.Undone(path)
		},
		PID: b.pidOf, Note: b.note, Permit: b.cfg.Permit, Guard: guard, Logs: b.cfg.Logs,
	}
}

// socketSources are Sources that have more TCP sockets than they can keep open at a time.
type socketSources interface {
	// Socket returns the socket with an identity of the image; nil leaves it to Descriptor.
	Socket(cookie uint64) *fdstore.File
}

// SupplyDescriptions gets the open file descriptions that lead outside the image.
func (b *builder) SupplyDescriptions(ctx context.Context) error {
	if from, ok := b.cfg.Sources.(interface{ Datagrams() *datagram.Relay }); ok {
		b.descs.Datagrams = from.Datagrams()
	}
	for i := range b.m.Descriptions {
		d := &b.m.Descriptions[i]
		if !fdkind.Of(d).Supplied {
			continue
		}
		if from, ok := b.cfg.Sources.(socketSources); ok && d.TCP != nil && from.Socket(d.TCP.Cookie) != nil {
			b.descs.LendFile(i+1, from.Socket(d.TCP.Cookie))
			continue
		}
		if b.cfg.Sources == nil {
			return fmt.Errorf("%w: descriptor %s %q comes from outside and nobody gives it", image.ErrMismatch, d.Kind, d.External)
		}
		fd, err := b.cfg.Sources.Descriptor(ctx, i+1, d)
		if err != nil {
			return fmt.Errorf("descriptor %s %s: %w", d.Kind, d.Path, err)
		}
		b.descs.Lend(i+1, fd)
	}
	b.descs.BindInside = func(fd int, name []byte) error {
		return b.Inside(ctx, func(seed *ptrace.Frozen) error { return bindInSeed(ctx, seed, fd, name) })
	}
	return nil
}

// bindInSeed has a seed bind our unix socket, as it has the mounts of the processes.
func bindInSeed(ctx context.Context, seed *ptrace.Frozen, fd int, name []byte) error {
	address := append(binary.NativeEndian.AppendUint16(nil, unix.AF_UNIX), name...)
	return seed.InjectWith(ctx, fd, func(b *ptrace.Batch, theirs uint64) *ptrace.Call {
		return b.Call(unix.SYS_BIND, theirs, b.Bytes(address), uint64(len(address)))
	})
}

// openPath opens a file of the pod.
func (b *builder) openPath(path string, flags int, mode uint32) (int, error) {
	return process.OpenNoted(b.root, path, flags, mode)
}

// openObject opens a file that exists only in the image, as a separate description.
func (b *builder) openObject(ctx context.Context, id int) (int, error) {
	d := b.m.Description(id)
	// The kernel executes no file that is open for writing, but does not count the description
	// that memfd_create(2) returns.
	if !b.memfds[d.Object] && d.Kind == image.FDMemfd && d.Flags&(unix.O_ACCMODE|unix.O_SYNC) == unix.O_RDWR {
		b.memfds[d.Object] = true
		return b.objects.dup(ctx, d.Object)
	}
	return b.objects.reopen(ctx, d.Object, d.OpenFlags())
}

// pidOf returns the process that a pidfd refers to. For a process that had ended and was reaped, that
// is the zombie that openOneLate makes.
func (b *builder) pidOf(d *image.Description) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var pids []int
	for _, q := range b.out.procs {
		pids = append(pids, q.f.PID)
	}
	inner := d.PID
	if inner == 0 {
		inner = b.freePID(0)
	}
	return procfs.Find(pids, inner)
}
