package fdkind

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

var pipeKind = Kind{
	Name: image.FDPipe, Format: unix.S_IFIFO,
	Match: func(t *Inventory, o *Descriptor) (bool, error) {
		is := strings.HasPrefix(o.Link, "pipe:[")
		if is && o.Info.Flags&unix.O_DIRECT != 0 {
			t.Refuse(o, "pipes in packet mode are not supported")
		}
		return is, nil
	},
	Reusable: func(*Inventory, *image.Description, *Descriptor) bool { return true }, // splitPipes has the rest
	Capture:  capturePipe, Regroup: splitPipes, CreateGroup: makePipe, Reset: resetPipe,
}

var fifoKind = Kind{
	Name: image.FDFifo, Format: unix.S_IFIFO,
	Match: func(*Inventory, *Descriptor) (bool, error) { return true, nil },
	Reusable: func(_ *Inventory, want *image.Description, o *Descriptor) bool { // its name may have gone since
		return strings.TrimSuffix(want.Path, DeletedSuffix) == strings.TrimSuffix(o.Link, DeletedSuffix)
	},
	Named:   func(d *image.Description) bool { return !d.Pipe.Deleted && !strings.HasSuffix(d.Path, DeletedSuffix) },
	Capture: capturePipe, Paths: ownPath, CreateGroup: openFifo, Reset: resetPipe,
	Placeholder: func(d *image.Description) (*image.MappedFile, uint32) {
		if d.Pipe.Deleted {
			return nil, 0
		}
		return &image.MappedFile{Path: d.Path}, unix.S_IFIFO
	},
}

// capturePipe reads the contents without consuming them: tee(2) copies them into a pipe of ours.
// Contents are stored with the first end that is found.
func capturePipe(t *Inventory, d *Description, o *Descriptor) error {
	d.Pipe = &image.PipeEnd{ID: o.Stat.Ino, Write: d.id.mode == unix.O_WRONLY}
	if d.Kind == image.FDFifo {
		d.Path, d.Pipe.Deleted = o.Link, o.Stat.Nlink == 0
	}
	return d.WithDup(func(fd int) error {
		size, err := unix.FcntlInt(uintptr(fd), unix.F_GETPIPE_SZ, 0)
		if err != nil {
			return fmt.Errorf("pipe size: %w", err)
		}
		d.Pipe.Size = size
		if t.pipes[o.Stat.Ino] {
			return nil
		}
		t.pipes[o.Stat.Ino] = true
		if d.Pipe.Alone, err = neverWritten(d, fd); err != nil || d.Pipe.Alone {
			return err
		}
		if !hasOtherEnd(t, o) && !hungUp(fd) {
			t.Refuse(o, "the other end of the pipe is in no captured process")
			return nil
		}
		d.Pipe.Data, err = peekPipe(o.Path(), fd, d.id.mode)
		if errors.Is(err, errPipeRoom) {
			t.RefuseForNow(o, "%v", err)
			return nil
		}
		return err
	})
}

// neverWritten reports whether d is the reading end of a FIFO that nobody has
// opened for writing yet. poll(2) does not report a hang-up there, unlike when
// the writers are gone. Source: tee(2), fifo(7).
func neverWritten(d *Description, fd int) (_ bool, err error) {
	if d.Kind != image.FDFifo || d.id.mode != unix.O_RDONLY || hungUp(fd) {
		return false, nil
	}
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return false, err
	}
	defer func() { _, _ = unix.Close(ends[0]), unix.Close(ends[1]) }() // a scratch pipe
	n, err := unix.Tee(fd, ends[1], 1, unix.SPLICE_F_NONBLOCK)
	if errors.Is(err, unix.EAGAIN) { // there is a writer
		return false, nil
	}
	return n == 0, err
}

// hasOtherEnd reports whether the processes have the other end of a pipe.
func hasOtherEnd(t *Inventory, o *Descriptor) bool {
	mode := o.Info.Flags & unix.O_ACCMODE
	return mode == unix.O_RDWR || slices.ContainsFunc(t.withInode(o.Stat.Ino), func(x *Descriptor) bool {
		return x.Key() == o.Key() && x.Info.Flags&unix.O_ACCMODE != mode
	})
}

// peekPipe copies the unread bytes of a pipe. fd is one of its ends; when that
// cannot be read, path (a link in /proc/PID/fd) is opened for reading.
func peekPipe(path string, fd, mode int) (_ []byte, err error) {
	if mode == unix.O_WRONLY {
		if fd, err = unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err != nil {
			return nil, fmt.Errorf("open for reading: %w", err)
		}
		defer func() { _ = unix.Close(fd) }() // read only
	}
	n, err := unix.IoctlGetInt(fd, unix.TIOCINQ)
	if err != nil || n == 0 {
		return nil, err
	}
	size, err := unix.FcntlInt(uintptr(fd), unix.F_GETPIPE_SZ, 0)
	if err != nil {
		return nil, err
	}
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return nil, err
	}
	defer func() { _, _ = unix.Close(ends[0]), unix.Close(ends[1]) }() // a scratch pipe
	small, err := resizePipe(ends[1], size)
	if err != nil {
		return nil, err
	}
	got, err := unix.Tee(fd, ends[1], n, unix.SPLICE_F_NONBLOCK)
	if small && err == nil && int(got) < n {
		return nil, fmt.Errorf("%d unread bytes: %w", n, errPipeRoom)
	}
	if err != nil || int(got) != n {
		return nil, fmt.Errorf("tee %d of %d bytes: %w", got, n, errors.Join(err, errShort))
	}
	data := make([]byte, n)
	for at := 0; at < n; {
		k, err := unix.Read(ends[0], data[at:])
		if err != nil || k == 0 {
			return nil, fmt.Errorf("read pipe: %w", errors.Join(err, errShort))
		}
		at += k
	}
	return data, nil
}

var (
	errShort    = errors.New("short transfer")
	errPipeRoom = errors.New("the user may have no more pipe buffers: close pipes, or have fs.pipe-user-pages-soft raised")
)

// defaultPipeSize is the size of a new pipe, until its user has fs.pipe-user-pages-soft in pipes. Source: pipe(7).
const defaultPipeSize = 16 * image.PageSize

// resizePipe gives a pipe a size, unless that is 0. small says that the kernel has denied it the default size, as it
// would any new pipe of the program.
func resizePipe(fd, size int) (small bool, _ error) {
	now, err := unix.FcntlInt(uintptr(fd), unix.F_GETPIPE_SZ, 0)
	if err == nil && size > 0 && now != size {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, size)
	}
	if errors.Is(err, unix.EPERM) && size == defaultPipeSize {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("pipe size %d (see fs.pipe-max-size and fs.pipe-user-pages-soft): %w", size, err)
	}
	return false, nil
}

// hungUp reports whether the other end of a pipe is closed.
func hungUp(fd int) bool {
	poll := []unix.PollFd{{Fd: int32(fd)}}
	n, err := unix.Poll(poll, 0)
	return err == nil && n == 1 && poll[0].Revents&(unix.POLLHUP|unix.POLLERR) != 0
}

// isHungUp is hungUp for a descriptor of the processes.
func isHungUp(o *Descriptor) (bool, error) {
	fd, err := o.Dup()
	if err != nil {
		return false, err
	}
	return hungUp(fd), unix.Close(fd)
}

// splitPipes marks for recreation the pipes whose live ends do not belong together.
func splitPipes(pl *Plan) {
	inode := map[uint64]uint64{} // of the epoch -> live
	bad := map[uint64]bool{}
	for _, d := range pl.Descs {
		if d.Want.Kind != image.FDPipe {
			continue
		}
		id := d.Want.Pipe.ID
		if ino, seen := inode[id]; d.Live == nil || seen && ino != d.Live.id.Ino {
			bad[id] = true
		} else {
			inode[id] = d.Live.id.Ino
		}
	}
	for i := range pl.Descs {
		if d := &pl.Descs[i]; d.Want.Kind == image.FDPipe && bad[d.Want.Pipe.ID] {
			d.Live = nil
		}
	}
}

// pipeEnds returns the indexes in Want of the descriptions of a pipe.
func (x *Restorer) pipeEnds(pipe uint64) []int {
	if x.pipes == nil {
		x.pipes = map[uint64][]int{}
		for i := range x.Want {
			if p := x.Want[i].Pipe; p != nil {
				x.pipes[p.ID] = append(x.pipes[p.ID], i)
			}
		}
	}
	return x.pipes[pipe]
}

// makePipe makes a pipe. An end that no process had is closed again. Ends that the program had
// opened through /proc, which gives them O_LARGEFILE, are reopened the same way.
func makePipe(x *Restorer, id int) (err error) {
	var ends [2]int
	var given [2]bool
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unix.Close(ends[0]), unix.Close(ends[1])) }()
	_, _ = resizePipe(ends[0], x.Want[id-1].Pipe.Size) // before further pipes use up the user's buffers; resetPipe checks it
	for _, i := range x.pipeEnds(x.Want[id-1].Pipe.ID) {
		d := &x.Want[i]
		if d.Kind != image.FDPipe {
			continue
		}
		side := 0
		if d.Pipe.Write {
			side = 1
		}
		const largeFile = 0x8000 // x/sys has 0, as the C library does
		var fd int
		if d.Flags&largeFile == 0 && !given[side] {
			given[side] = true
			fd, err = unix.FcntlInt(uintptr(ends[side]), unix.F_DUPFD_CLOEXEC, 0)
		} else {
			fd, err = unix.Open(procfs.OwnFD(ends[side]), d.OpenFlags()|unix.O_NONBLOCK, 0)
		}
		if err := x.keep(i+1, fd, err); err != nil {
			return err
		}
	}
	return nil
}

// openFifo opens all missing descriptions of a FIFO. It first opens the FIFO for both directions,
// so that no open blocks.
func openFifo(x *Restorer, id int) (err error) {
	first := &x.Want[id-1]
	open := x.open
	if first.Pipe.Deleted {
		dir, err := os.MkdirTemp("", "lam-fifo-")
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
		name := filepath.Join(dir, "fifo")
		if err := unix.Mkfifo(name, 0o600); err != nil {
			return err
		}
		open = func(_ *image.Description, flags int) (int, error) { return unix.Open(name, flags, 0) }
	}
	if !first.Pipe.Alone {
		both, err := open(first, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC)
		if err != nil {
			return err
		}
		defer func() { _ = unix.Close(both) }() // nothing is written through it
	}
	for _, i := range x.pipeEnds(first.Pipe.ID) {
		d := &x.Want[i]
		if d.Kind != image.FDFifo || x.File(i+1) != nil {
			continue
		}
		fd, err := open(d, d.OpenFlags()|unix.O_NONBLOCK)
		if err := x.keep(i+1, fd, err); err != nil {
			return err
		}
	}
	return nil
}

// resetPipe empties a pipe and refills it, through ends of our own: the program's ends may have
// the wrong direction, or be blocking. The first description of a pipe does this for all of them.
func resetPipe(x *Restorer, d *image.Description, fd int) error {
	want, earlier := d.Pipe, true
	var contents []byte
	for _, i := range x.pipeEnds(want.ID) {
		p := x.Want[i].Pipe
		if earlier = earlier && &x.Want[i] != d; earlier && x.File(i+1) != nil {
			return nil
		}
		if len(p.Data) > 0 {
			contents = p.Data
		}
	}
	if err := drain(fd); err != nil {
		return err
	}
	small, err := resizePipe(fd, want.Size)
	if err != nil {
		return err
	}
	if small && !x.smallPipes {
		x.smallPipes = true
		x.Note(job.Notef(job.NoteAttribute, "some pipes are smaller than they were, as the user has reached fs.pipe-user-pages-soft"))
	}
	if len(contents) == 0 {
		return nil
	}
	w, err := unix.Open(procfs.OwnFD(fd), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	n, err := unix.Write(w, contents)
	if err == nil && n < len(contents) {
		err = errShort
		if small {
			err = errPipeRoom
		}
	}
	return errors.Join(err, unix.Close(w))
}

// drain empties the pipe of which fd is an end.
func drain(fd int) error {
	r, err := unix.Open(procfs.OwnFD(fd), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	buf := make([]byte, 64<<10)
	n := 1
	for n > 0 && err == nil {
		n, err = unix.Read(r, buf)
	}
	if errors.Is(err, unix.EAGAIN) {
		err = nil
	}
	return errors.Join(err, unix.Close(r))
}
