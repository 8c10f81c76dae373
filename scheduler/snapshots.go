package scheduler

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
)

// snapshotRoom is the space reserved for the next snapshot, in bytes. A snapshot of a hundred nodes and jobs
// takes less than a tenth of it.
const snapshotRoom = 4 << 20

// snapshots is raft's snapshot store. Without new snapshots the log would grow, so space is reserved in case
// others fill the disk: a file that is deleted while a snapshot is written. raft leaves partly written
// snapshots behind; they are removed before the next one.
type snapshots struct {
	dir  string                                  // of the snapshots
	make func() (*raft.FileSnapshotStore, error) // fails on a disk that is read-only

	mu    sync.Mutex // guards below
	files *raft.FileSnapshotStore
	lent  string // the directory of files while the disk is read-only
	open  int    // snapshots that are being written
}

// The file in which raft keeps the State of a snapshot, and its version.
const (
	snapshotFile                    = "state.bin"
	snapshotFormat statefile.Format = 1
)

// checkSnapshots refuses a directory with a snapshot of a newer release. raft would take it for
// damaged, start from an older one, and remove it later.
func checkSnapshots(dir string) error {
	files, err := filepath.Glob(filepath.Join(dir, "snapshots", "*", snapshotFile))
	for _, file := range files {
		if err := snapshotFormat.CheckFile(file); errors.Is(err, statefile.ErrNewer) {
			return err
		}
	}
	return err
}

// newSnapshots opens the snapshots in dir. raft cannot open them on a read-only disk, so in that case it gets
// a copy in tmp.
func newSnapshots(dir, tmp string, out io.Writer) (*snapshots, error) {
	s := &snapshots{dir: filepath.Join(dir, "snapshots")}
	s.make = func() (*raft.FileSnapshotStore, error) { return raft.NewFileSnapshotStore(dir, 2, out) }
	var err error
	if s.files, err = s.make(); err != nil && unix.Access(s.dir, unix.W_OK) == unix.EROFS {
		s.lent = tmp
		if err = errors.Join(os.RemoveAll(tmp), os.MkdirAll(tmp, 0o700)); err == nil {
			err = os.CopyFS(filepath.Join(tmp, "snapshots"), os.DirFS(s.dir))
		}
		if err == nil {
			s.files, err = raft.NewFileSnapshotStore(tmp, 2, out)
		}
	}
	if err != nil {
		return nil, err
	}
	s.reserve()
	return s, nil
}

func (s *snapshots) store() raft.SnapshotStore {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.files
}

// List implements raft.SnapshotStore.
func (s *snapshots) List() ([]*raft.SnapshotMeta, error) { return s.store().List() }

// Open implements raft.SnapshotStore.
func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return s.store().Open(id)
}

func (s *snapshots) reserved() string { return filepath.Join(s.dir, "room.tmp") } // raft ignores such names

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	if err := s.begin(); err != nil {
		return nil, err
	}
	sink, err := s.store().Create(version, index, term, c, at, trans)
	if err != nil {
		s.end()
		return nil, err
	}
	return &sinkWithRoom{SnapshotSink: sink, end: sync.OnceFunc(s.end)}, nil
}

// begin makes room for a snapshot.
func (s *snapshots) begin() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lent != "" {
		files, err := s.make()
		if err != nil {
			return err
		}
		err = os.RemoveAll(s.lent)
		if s.files, s.lent = files, ""; err != nil {
			return err
		}
	}
	if s.open++; s.open > 1 {
		return nil
	}
	left, err := filepath.Glob(filepath.Join(s.dir, "*.tmp")) // the reserve is one of them
	for _, name := range left {
		err = errors.Join(err, os.RemoveAll(name))
	}
	if err != nil {
		s.open--
	}
	return err
}

func (s *snapshots) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open--; s.open == 0 {
		s.reserve()
	}
}

// reserve allocates space for the next snapshot, or as much of it as is available.
func (s *snapshots) reserve() {
	f, err := os.OpenFile(s.reserved(), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return // tried again after the next snapshot
	}
	defer func() { _ = f.Close() }()
	for n := int64(snapshotRoom); n >= snapshotRoom/64; n /= 2 {
		if unix.Fallocate(int(f.Fd()), 0, 0, n) == nil {
			return
		}
	}
}

// sinkWithRoom reports when a snapshot is completed or cancelled.
type sinkWithRoom struct {
	raft.SnapshotSink
	end func()
}

// Close implements raft.SnapshotSink.
func (s *sinkWithRoom) Close() error {
	defer s.end()
	return s.SnapshotSink.Close()
}

// Cancel implements raft.SnapshotSink.
func (s *sinkWithRoom) Cancel() error {
	defer s.end()
	return s.SnapshotSink.Cancel()
}
