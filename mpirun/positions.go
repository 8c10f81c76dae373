package mpirun

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/paths"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// positions remembers, in a small file beneath the runtime directory, how much
// of each stream has reached the reader, so that `lam attach` goes on there
// after mpirun was killed. Where no file can be kept (the runtime directory is
// another user's) nothing is remembered and a later attach starts from the beginning.
//
// Layout: for rank r and descriptor d, 8 bytes little endian at offset
// 16*r + 8*(d-1): the number of bytes written. Missing bytes are 0. A ring for each stream follows.
type positions struct {
	file  *os.File // nil: not kept
	path  string
	found bool  // an earlier client has left the file
	newer error // why the file that is there is left alone

	mu sync.Mutex // guards below
	at control.Cursor
}

// positionsFormat is the version of that layout.
const positionsFormat statefile.Format = 1

// openPositions opens or makes the file of a job. It never fails: the file is a
// convenience. No file is kept in another user's runtime directory: that user could make root follow symlinks
// there.
func openPositions(d paths.Dirs, id job.ID) *positions {
	p := &positions{path: positionsPath(d, id), at: control.Cursor{}}
	if owner, err := control.Owner(d.Runtime); err != nil || owner != os.Geteuid() {
		return p
	}
	if err := os.MkdirAll(d.Clients(), 0o700); err != nil {
		return p
	}
	if err := positionsFormat.CheckFile(p.path); errors.Is(err, statefile.ErrNewer) {
		p.newer = err
		return p
	}
	_, err := os.Lstat(p.path)
	p.found = err == nil
	if f, err := os.OpenFile(p.path, os.O_RDWR|os.O_CREATE, 0o600); err == nil {
		p.file = f
		_ = unix.Flock(int(f.Fd()), unix.LOCK_SH) // for AwaitClient
	}
	return p
}

// load returns what the file says.
//
// Expected errors: statefile.ErrNewer; those of reading.
func (p *positions) load() (control.Cursor, error) {
	c := make(control.Cursor)
	if p.file == nil {
		return c, p.newer
	}
	data, err := io.ReadAll(io.NewSectionReader(p.file, 0, 16*job.MaxRanks))
	if err != nil {
		return nil, fmt.Errorf("output positions: %w", err)
	}
	for i := 0; i+8 <= len(data); i += 8 {
		if n := int64(binary.LittleEndian.Uint64(data[i:])); n > 0 {
			c[control.Stream{Rank: job.Rank(i / 16), FD: 1 + i/8%2}] = n
		}
	}
	return c, nil
}

// clientWait bounds AwaitClient.
const clientWait = 10 * time.Second

// AwaitClient waits until no client on this host prints the output of job id, if that has ended. After
// a restart, that client and the next would print the same lines.
//
// Expected errors: one that says that a client is still printing.
func AwaitClient(ctx context.Context, d paths.Dirs, id job.ID, ended func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, clientWait)
	defer cancel()
	if owner, err := control.Owner(d.Runtime); err != nil || owner != os.Geteuid() {
		return nil //nolint:nilerr // no positions are kept there
	}
	for {
		if locked, _ := statefile.IsLocked(positionsPath(d, id)); !locked || !ended() { // an error: not locked
			return nil
		}
		if !wait.Sleep(ctx, 50*time.Millisecond) {
			return fail(job.ExitUsage, "the mpirun of job %v is still printing its output; restart the job when that has ended", id)
		}
	}
}

func positionsPath(d paths.Dirs, id job.ID) string {
	return filepath.Join(d.Clients(), id.String()+".pos")
}

// Restarted notes that job id goes on from an epoch at which its output had reached
// the positions in at, so that the next `lam attach` begins there, or where a client stopped
// if that is earlier. It never begins later: the job may print other text this time. See openPositions.
// The last bytes of some streams, as many as unread says, had not been read at the epoch. They are printed, too,
// unless a client is known to have printed them since.
func Restarted(d paths.Dirs, id job.ID, at, unread control.Cursor) {
	p := openPositions(d, id)
	if !p.found {
		p.setGuessed(true)
		for s, offset := range at {
			p.reached(s.FD)(s.Rank, offset-unread[s])
		}
	} else if stopped, err := p.load(); err == nil { // the next client reports the error
		for s, offset := range stopped {
			p.ring(s).seal(offset)
			stopped[s] = min(offset, at[s])
		}
		p.start(stopped)
	}
	p.close(false)
}

// setGuessed records whether the positions are those of a checkpoint rather than of a client, and returns
// what was recorded before. The sign is a first ring that is sealed and empty.
func (p *positions) setGuessed(is bool) (was bool) {
	g := p.ring(control.Stream{FD: 1})
	if g.to == 0 {
		was, g.sealed = g.sealed, is
		g.save()
	}
	return was
}

// Renumbered passes the record of a client that was killed on to job id, if that is the same job under a
// new number. It is called before Restarted, with the same positions. key returns
// control.JobDetail.Key, or "" if that is not known.
func Renumbered(d paths.Dirs, id job.ID, at, unread control.Cursor, key func(job.ID) string) {
	if _, err := os.Lstat(positionsPath(d, id)); err == nil {
		return
	}
	entries, _ := os.ReadDir(d.Clients()) // see openPositions
	own, former := sync.OnceValue(func() string { return key(id) }), job.ID(0)
	for _, e := range entries {
		other, err := job.ParseID(strings.TrimSuffix(e.Name(), ".pos"))
		if err != nil || other < former {
			continue
		}
		if prints, _ := statefile.IsLocked(positionsPath(d, other)); !prints && own() != "" && key(other) == own() {
			former = other
		}
	}
	if former == 0 {
		return
	}
	p := openPositions(d, former)
	defer p.close(false)
	stopped, err := p.load()
	for s, offset := range at {
		if max(stopped[s], p.ring(s).to) < offset-unread[s] { // a client elsewhere has got further
			return
		}
	}
	if err == nil && p.file != nil {
		_ = os.Rename(p.path, positionsPath(d, id)) // else the next client says that it has no record
	}
}

// reached returns the function that records positions of descriptor fd.
func (p *positions) reached(fd int) func(job.Rank, int64) {
	return func(rank job.Rank, offset int64) {
		p.mu.Lock()
		p.at[control.Stream{Rank: rank, FD: fd}] = offset
		p.mu.Unlock()
		if p.file == nil {
			return
		}
		var b [8]byte
		binary.LittleEndian.PutUint64(b[:], uint64(offset))
		_, _ = p.file.WriteAt(b[:], 16*int64(rank)+8*int64(fd-1)) // a convenience: see openPositions
	}
}

// now returns what has reached the reader of this client, and of the one before it if start
// was called.
func (p *positions) now() control.Cursor {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.at)
}

// start records what an earlier client has printed.
func (p *positions) start(c control.Cursor) {
	for s, offset := range c {
		p.reached(s.FD)(s.Rank, offset)
	}
}

// close closes the file. With forget, the job has ended and nobody will attach again:
// the file is removed, and its directory when it was the last.
func (p *positions) close(forget bool) {
	if p.file == nil {
		return
	}
	defer func() { _ = p.file.Close() }() // last: AwaitClient waits for it
	if !forget {
		return
	}
	if err := os.Remove(p.path); err == nil || errors.Is(err, os.ErrNotExist) {
		_ = os.Remove(filepath.Dir(p.path)) // fails while other jobs have files
	}
}
