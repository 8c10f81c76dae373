// Package registry numbers the steps of a job, and keeps those that run at the same time off each other's
// CPUs and memory, as Slurm's controller would.
//
// Its state is one file and locks on bytes of it, so a checkpoint holds all of it. A step runs for as long
// as its byte is locked: however srun ends, the kernel frees its share.
package registry

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/step/layout"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
)

// The offsets of the locks.
const (
	tableLock  = 0
	stepLocks  = 1       // plus the step's id
	queueLocks = 1 << 40 // plus a hash of the request
)

const retryInterval = 50 * time.Millisecond

// Grant is a step's number and place.
type Grant struct {
	ID     int
	Layout layout.Layout
	Srun   Srun
	Began  time.Time
}

// Srun is the process that runs a step. Release c984175b does not record it.
type Srun struct {
	Host string
	PID  int
	Name string // of the step
}

// format is the version of the file and of its locks. Steps from a checkpoint share them with those of the release
// that is installed by then, so a registry keeps the version that it began with.
const format statefile.Format = 1

type table struct {
	Version statefile.Format `json:"version"`
	NextID  int
	Steps   []Grant
	// Overlapping steps take nothing from the others.
	Overlapping []Grant
}

// Registry is one step's handle. Closing it frees what the step has reserved.
type Registry struct{ file *os.File }

// Open opens or creates the registry at path.
//
// Expected errors: those of open(2); a file of another user.
func Open(path string) (*Registry, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, fmt.Errorf("list of steps: %w", err)
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil || int(st.Uid) != os.Geteuid() {
		return nil, errors.Join(fmt.Errorf("list of steps: %s belongs to another user", path), err, f.Close())
	}
	return &Registry{f}, nil
}

// Close implements io.Closer.
func (r *Registry) Close() error { return r.file.Close() }

// Reserve places a step. If it has to wait for others to end, it calls waiting first. Of steps with equal
// requests only one looks for room; the others sleep on a lock, and do not heed ctx until it is their turn.
//
// Expected errors: those of the file; that of ctx.
func (r *Registry) Reserve(ctx context.Context, request layout.Request, by Srun, waiting func()) (*Grant, error) {
	if g, err := r.try(request, by); g != nil || err != nil {
		return g, err
	}
	waiting()
	queue := queueLocks + int64(crc32.ChecksumIEEE(fmt.Append(nil, request)))
	return r.locked(queue, func() (*Grant, error) {
		for {
			if g, err := r.try(request, by); g != nil || err != nil {
				return g, err
			}
			if !wait.Sleep(ctx, retryInterval) {
				return nil, ctx.Err()
			}
		}
	})
}

// try returns nil if there is no room.
func (r *Registry) try(request layout.Request, by Srun) (*Grant, error) {
	return r.locked(tableLock, func() (*Grant, error) {
		t, at, err := r.current()
		if err != nil {
			return nil, err
		}
		var running []layout.Share
		for _, step := range t.Steps {
			running = append(running, step.Layout...)
		}
		g := &Grant{ID: t.NextID, Layout: request.Place(running), Srun: by, Began: time.Now()}
		switch {
		case g.Layout == nil:
			return nil, nil
		case request.Overlap:
			t.Overlapping = append(t.Overlapping, *g)
		default:
			t.Steps = append(t.Steps, *g)
		}
		if _, err := r.fcntl(unix.F_OFD_SETLK, unix.F_WRLCK, stepLocks+int64(g.ID)); err != nil {
			return nil, err
		}
		t.Version, t.NextID = format, g.ID+1
		return g, r.write(t, at)
	})
}

// current returns the table without the steps that have ended. The caller holds tableLock.
func (r *Registry) current() (table, extent, error) {
	t, at, err := r.read()
	if err != nil {
		return t, at, fmt.Errorf("list of steps %s: %w", r.file.Name(), err)
	}
	ended := func(step Grant) bool {
		holder, lockErr := r.fcntl(unix.F_OFD_GETLK, unix.F_WRLCK, stepLocks+int64(step.ID))
		err = cmp.Or(err, lockErr)
		return holder == unix.F_UNLCK
	}
	t.Steps, t.Overlapping = slices.DeleteFunc(t.Steps, ended), slices.DeleteFunc(t.Overlapping, ended)
	return t, at, err
}

// Running lists the steps of the registry at path, by number.
//
// Expected errors: as Open; those of the file.
func Running(path string) (steps []Grant, err error) {
	r, err := Open(path)
	if err != nil {
		return nil, err
	}
	_, err = r.locked(tableLock, func() (*Grant, error) {
		t, _, err := r.current()
		steps = slices.Concat(t.Steps, t.Overlapping)
		return nil, err
	})
	slices.SortFunc(steps, func(a, b Grant) int { return a.ID - b.ID })
	return steps, errors.Join(err, r.Close())
}

// extent is the file's header: the place of the table. A new table is written beside the old one, so that
// an srun that is killed meanwhile damages nothing.
type extent struct{ Offset, Size int64 }

const headerSize = 16

func (r *Registry) read() (t table, at extent, err error) {
	err = binary.Read(io.NewSectionReader(r.file, 0, headerSize), binary.BigEndian, &at)
	if errors.Is(err, io.EOF) || err == nil && at.Size == 0 {
		return t, extent{Offset: headerSize}, nil
	}
	var text []byte
	if err == nil {
		text, err = io.ReadAll(io.NewSectionReader(r.file, at.Offset, at.Size))
	}
	if err == nil {
		err = cmp.Or(format.Check(r.file.Name(), text), json.Unmarshal(text, &t))
	}
	return t, at, err
}

func (r *Registry) write(t table, old extent) error {
	var text bytes.Buffer
	if err := json.NewEncoder(&text).Encode(t); err != nil {
		return err
	}
	at := extent{Offset: headerSize, Size: int64(text.Len())}
	if at.Offset+at.Size > old.Offset {
		at.Offset = old.Offset + old.Size
	}
	if _, err := r.file.WriteAt(text.Bytes(), at.Offset); err != nil {
		return err
	}
	return binary.Write(io.NewOffsetWriter(r.file, 0), binary.BigEndian, at)
}

func (r *Registry) locked(offset int64, do func() (*Grant, error)) (*Grant, error) {
	if _, err := r.fcntl(unix.F_OFD_SETLKW, unix.F_WRLCK, offset); err != nil {
		return nil, err
	}
	g, err := do()
	_, unlockErr := r.fcntl(unix.F_OFD_SETLK, unix.F_UNLCK, offset)
	return g, errors.Join(err, unlockErr)
}

// fcntl runs a lock command on one byte, and returns the type of lock that the kernel reports.
func (r *Registry) fcntl(command int, kind int16, offset int64) (int16, error) {
	for {
		lock := unix.Flock_t{Type: kind, Start: offset, Len: 1}
		if err := unix.FcntlFlock(r.file.Fd(), command, &lock); err == nil {
			return lock.Type, nil
		} else if !errors.Is(err, unix.EINTR) {
			return 0, fmt.Errorf("lock %s: %w", r.file.Name(), err)
		}
	}
}
