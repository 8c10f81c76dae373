// Package fdstore gives access to any number of open files with a bounded share of RLIMIT_NOFILE. The limit
// is a rank's, and a supervisor works on the files of all ranks of a node.
//
// A [File] rests in another descriptor table while it is not in use: in that of a frozen process (Store.At),
// or in that of a thread of ours, a shelf (Store.Keep). Shelves are made only when the share is used up.
//
// There are two ways to use files. Concurrent code borrows them in batches, with [Store.With]. Serial code
// just calls [File.FD], and [Store.Trim] between its steps.
package fdstore

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// A store has up to one share of the limit open for good, one until the next Trim, and two in With.
const (
	shares     = 32
	shareLeast = 8
)

// LeastBatch is Store.Batch under the lowest limit.
const LeastBatch = 2 * shareLeast

// Store owns files. It is safe for concurrent use, but see Trim.
type Store struct {
	// Dup fetches the files of At, as kernel.DupAll does. It may be replaced before the first use.
	Dup func(pid int, nums []int) ([]int, error)

	limit    int
	share    int
	borrowed *semaphore.Weighted

	mu      sync.Mutex // guards below
	near    []*File    // open for good
	out     []*File    // open until Trim
	shelves []*shelf
	failed  error // of File.FD, for Trim
}

// File is an open file description. The nil File is none.
type File struct {
	store *Store
	fd    atomic.Int64 // ours, plus one; 0 while it rests

	mu        sync.Mutex // guards below
	users     int        // of fd: calls of With, near and out
	near, out bool       // it counts in that list of the store
	pid, num  int        // where it rests; pid is 0 for nowhere
	shelf     *shelf     // nil if pid is a process
}

// New returns an empty store.
func New(sys *kernel.Sys) *Store {
	l := unix.Rlimit{Cur: 1024}
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &l) // cannot fail
	limit := int(min(l.Cur, 1<<20))
	share := max(limit/shares, shareLeast)
	dup := func(pid int, nums []int) ([]int, error) { return kernel.DupAll(sys, pid, nums) }
	return &Store{Dup: dup, limit: limit, share: share, borrowed: semaphore.NewWeighted(int64(2 * share))}
}

// At returns the file at a descriptor of a process, which must keep it there while the File is in use, or
// until Stow.
func (s *Store) At(pid, fd int) *File { return &File{store: s, pid: pid, num: fd} }

// Keep takes ownership of a descriptor. The number stays valid until the next Trim.
func (s *Store) Keep(fd int) *File {
	f := &File{store: s, users: 1, out: true}
	f.fd.Store(int64(fd) + 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.out = append(s.out, f)
	return f
}

// Make is Keep for the results of a call that opens a file.
func (s *Store) Make(fd int, err error) (*File, error) {
	if err != nil {
		return nil, err
	}
	return s.Keep(fd), nil
}

// Lent returns a File for a descriptor that stays the caller's; nil for -1. It is of no store, and must not be closed.
func Lent(fd int) *File {
	if fd < 0 {
		return nil
	}
	f := &File{users: 1, near: true}
	f.fd.Store(int64(fd) + 1)
	return f
}

// FD returns our descriptor of the file. It is valid until With returns, if that has borrowed the file, and
// otherwise until the next Trim. It is -1 for the nil File, and if the file cannot be had: Trim then says why.
func (f *File) FD() int {
	if f == nil {
		return -1
	}
	if fd := f.fd.Load(); fd > 0 {
		return int(fd - 1)
	}
	s := f.store
	err := s.borrow([]*File{f})
	f.mu.Lock()
	fresh := err == nil && !f.out
	if f.out = f.out || fresh; !fresh {
		f.release()
	}
	f.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed = cmp.Or(s.failed, err); fresh {
		s.out = append(s.out, f)
	}
	return int(f.fd.Load() - 1)
}

// Where returns a process or thread that has the file, and the descriptor there, for kcmp(2) and /proc. They
// are valid until the next Trim.
func (f *File) Where() (pid, fd int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pid != 0 {
		return f.pid, f.num
	}
	return os.Getpid(), int(f.fd.Load() - 1)
}

// release ends one use of our descriptor. Precondition: mu is held.
func (f *File) release() {
	if f.users--; f.users == 0 {
		_ = f.closeOurs() // a duplicate
	}
}

func (f *File) closeOurs() error {
	if fd := f.fd.Swap(0); fd > 0 {
		return unix.Close(int(fd - 1))
	}
	return nil
}

// Close closes the file at once, unless a process has it. It may be called again.
func (f *File) Close() error {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.closeOurs()
	if f.shelf != nil {
		err = errors.Join(err, f.shelf.drop(f.num))
	}
	f.pid, f.shelf = 0, nil
	return err
}

// Batch is the largest number of files for one call of With.
func (s *Store) Batch() int { return min(2*s.share, kernel.MaxSendFDs) }

// With calls fn while the files, which may be of any store, are open. It waits while others have borrowed
// too many. A nil File reserves room for one that fn makes, and stows. Calls must not be nested.
//
// Precondition: len(files) <= Batch().
// Expected errors: kernel errors with ESRCH, EBADF (a process no longer has its file), EPERM, EMFILE.
func (s *Store) With(ctx context.Context, files []*File, fn func() error) error {
	var room int64
	for _, f := range files {
		if f == nil || f.fd.Load() == 0 {
			room++
		}
	}
	if room > 0 {
		if s.borrowed.Acquire(ctx, room) != nil {
			return context.Cause(ctx)
		}
		defer s.borrowed.Release(room)
	}
	files = slices.DeleteFunc(slices.Clone(files), func(f *File) bool { return f == nil })
	defer func() {
		for _, f := range files {
			f.mu.Lock()
			f.release()
			f.mu.Unlock()
		}
	}()
	if err := s.borrow(files); err != nil {
		return err
	}
	return fn()
}

// borrow opens the files that rest. It counts a use of each, also after an error.
func (s *Store) borrow(files []*File) error {
	type table struct {
		pid   int
		shelf *shelf
	}
	resting, nums := map[table][]*File{}, map[table][]int{}
	var err error
	for _, f := range files {
		f.mu.Lock()
		if f.users++; f.fd.Load() == 0 && f.pid == 0 {
			err = os.ErrClosed
		} else if t := (table{f.pid, f.shelf}); f.fd.Load() == 0 {
			resting[t], nums[t] = append(resting[t], f), append(nums[t], f.num)
		}
		f.mu.Unlock()
	}
	for t, list := range resting {
		var fds []int
		switch {
		case err != nil:
		case t.shelf != nil:
			fds, err = t.shelf.get(nums[t])
		default:
			fds, err = s.Dup(t.pid, nums[t])
		}
		for i, fd := range fds {
			if !list[i].fd.CompareAndSwap(0, int64(fd)+1) { // another user was faster
				_ = unix.Close(fd)
			}
		}
	}
	return err
}

// Stow makes files of the store independent of the processes that have them, and ends the validity of their
// numbers, as Trim does. Nil and closed files are skipped.
//
// Precondition: they are new from Keep, or borrowed by With.
func (s *Store) Stow(files []*File) (err error) {
	for files := range slices.Chunk(files, kernel.MaxSendFDs) {
		if err = s.stow(files); err != nil {
			break
		}
	}
	return err
}

func (s *Store) stow(files []*File) error {
	var far []*File
	var fds []int
	for _, f := range files {
		if f == nil {
			continue
		}
		f.mu.Lock()
		switch fd := int(f.fd.Load() - 1); {
		case fd < 0 || f.near || f.shelf != nil:
		case s.addNear(f):
			f.near, f.pid = true, 0
			f.users++
		default:
			far, fds = append(far, f), append(fds, fd)
		}
		f.mu.Unlock()
	}
	if len(far) > 0 {
		sh, err := s.shelfFor(len(fds))
		if err == nil {
			fds, err = sh.put(fds)
		}
		if err != nil {
			return err
		}
		for i, f := range far {
			f.mu.Lock()
			f.shelf, f.pid, f.num = sh, sh.tid, fds[i]
			f.mu.Unlock()
		}
	}
	putBack(files)
	return nil
}

// putBack ends the use that lasts until Trim.
func putBack(files []*File) {
	for _, f := range files {
		if f == nil {
			continue
		}
		f.mu.Lock()
		if f.out {
			f.out = false
			f.release()
		}
		f.mu.Unlock()
	}
}

func (s *Store) addNear(f *File) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.near) >= s.share {
		return false
	}
	s.near = append(s.near, f)
	return true
}

// Trim lets the files rest that Keep and File.FD have left open, once there are many. No goroutine may be using
// their numbers.
//
// Expected errors: those of With, if File.FD has failed since the last call.
func (s *Store) Trim() error {
	s.mu.Lock()
	err, out := s.failed, s.out
	s.failed = nil
	s.mu.Unlock()
	if err != nil || len(out) < s.share {
		return err
	}
	var homeless []*File
	for _, f := range out {
		if f.restsNowhere() {
			homeless = append(homeless, f)
		}
	}
	if err := s.Stow(homeless); err != nil {
		return err
	}
	putBack(out)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.out = slices.Delete(s.out, 0, len(out))
	return nil
}

func (f *File) restsNowhere() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.pid == 0
}

// Close closes all files. The store can be used again; its files cannot.
func (s *Store) Close() error {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	files, shelves := slices.Concat(s.near, s.out), s.shelves
	s.near, s.out, s.shelves, s.failed = nil, nil, nil, nil
	s.mu.Unlock()
	var errs []error
	for _, f := range files {
		errs = append(errs, f.closeOurs())
	}
	for _, sh := range shelves {
		errs = append(errs, sh.close())
	}
	return errors.Join(errs...)
}
