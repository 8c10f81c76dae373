package raftlog

import (
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
	"golang.org/x/sys/unix"
)

const (
	// ahead is the space preallocated beyond what is in use, in bytes. Between two snapshots the log of a busy
	// cluster takes a few MB.
	ahead = 16 << 20

	// reserveAgain is the pause before a failed preallocation is retried.
	reserveAgain = time.Minute

	// retryWrite is the pause before a write that failed is repeated.
	retryWrite = 250 * time.Millisecond
)

// disk is what a Store knows of the file system that it writes to.
type disk struct {
	file *os.File // bbolt's own

	// Of the transaction that writes:
	allocated int64     // bytes of file that are allocated on the disk
	refused   time.Time // when an allocation failed for lack of space

	readOnly atomic.Bool // file cannot be written

	obstacle atomic.Pointer[func() error] // set by tests

	mu      sync.Mutex // guards below
	writers int
	idle    *sync.Cond // on mu: no writer is left
	since   time.Time  // when the write that is under way began
	why     error      // of the latest try, nil while that is under way
}

// Waiting returns how long a write has been waiting for the disk, 0 for none, and the error of the write, nil
// if the disk does not respond.
func (s *Store) Waiting() (time.Duration, error) {
	d := &s.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writers == 0 {
		return 0, nil
	}
	return time.Since(d.since), d.why
}

// update runs a write transaction, however long that takes. Raft cannot cope with a failing disk: it panics
// when it cannot store its term, and every other error leaves it in doubt about what is stored. To the other
// nodes, a node that waits is just a voter that does not answer.
//
// Repeating is safe after a failed fdatasync, too, which the kernel reports once: bbolt
// has forgotten the pages of that transaction, and writes all of them again.
//
// Expected errors: those of change; the Store was closed.
func (s *Store) update(change func(*bbolt.Tx) error) error {
	s.disk.begin()
	defer s.disk.end()
	for {
		var refused error
		err := errors.Join(s.disk.obstructed(), s.disk.reopen())
		if err == nil {
			err = s.db.Update(func(tx *bbolt.Tx) error {
				s.disk.reserve(tx.Size())
				refused = change(tx)
				return refused
			})
		}
		if err == nil || refused != nil || errors.Is(err, berrors.ErrDatabaseNotOpen) {
			return err
		}
		s.disk.met(err)
		time.Sleep(retryWrite)
	}
}

// open opens bbolt's file. If the file exists, bbolt only reads it at first.
func (d *disk) open(name string, flag int, mode os.FileMode) (f *os.File, err error) {
	f, err = os.OpenFile(name, flag, mode)
	if errors.Is(err, unix.EROFS) {
		d.readOnly.Store(true)
		f, err = os.OpenFile(name, os.O_RDONLY, 0)
	}
	d.file = f
	return f, err
}

// reopen makes the file writable, under the same descriptor number, if it was opened on a read-only disk. The
// lock stays with the former open file, which remains open as long as it is mapped: until the log outgrows
// mapBytes, or is closed.
func (d *disk) reopen() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.readOnly.Load() {
		return nil
	}
	f, err := os.OpenFile(d.file.Name(), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := unix.Dup3(int(f.Fd()), int(d.file.Fd()), unix.O_CLOEXEC); err != nil {
		return err
	}
	d.readOnly.Store(false)
	return nil
}

// Obstruct runs f before every write, so that tests can simulate a disk that hangs or fails. A write is
// carried out when f returns nil.
func (s *Store) Obstruct(f func() error) { s.disk.obstacle.Store(&f) }

func (d *disk) obstructed() error {
	if f := d.obstacle.Load(); f != nil {
		return (*f)()
	}
	return nil
}

func (d *disk) begin() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writers++; d.writers == 1 {
		d.since, d.why = time.Now(), nil
	}
}

func (d *disk) end() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.since, d.why = time.Now(), nil // the disk works: the wait of other writers counts from now
	if d.writers--; d.writers == 0 {
		d.idle.Broadcast()
	}
}

// settle waits until no write is under way.
func (d *disk) settle() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for d.writers > 0 {
		d.idle.Wait()
	}
}

func (d *disk) met(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.why = err
}

// reserve preallocates space beyond the first size bytes of the file, which are in use. If that fails, the
// log allocates space when it needs it.
func (d *disk) reserve(size int64) {
	if size+ahead/2 <= d.allocated || !d.refused.IsZero() && time.Since(d.refused) < reserveAgain {
		return
	}
	if unix.Fallocate(int(d.file.Fd()), 0, 0, size+ahead) != nil {
		d.refused = time.Now()
		return
	}
	d.allocated, d.refused = size+ahead, time.Time{}
}
