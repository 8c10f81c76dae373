package journal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"
)

// change makes one change at a time across all nodes that share the volume, so nothing comes
// between the record and the change. do gets nil when no epoch has begun.
//
// A large copy is made outside the lock, and do is then retried. When much was kept, the program
// continues only once it has the free room that it may count on.
func (v *volume) change(do func(e *epoch) error, spots ...*spot) error {
	v.j.mu.RLock()
	defer v.j.mu.RUnlock()
	v.inUse.Store(true)
	err := v.apart(func(e *epoch) error {
		v.did.changed(e)
		return do(e)
	}, spots...)
	if v.added.isNotable() {
		v.ease()
	}
	return err
}

// apart is change for a caller that already holds Journal.mu.
func (v *volume) apart(do func(e *epoch) error, spots ...*spot) error {
	for {
		e, err := v.locked(do, spots)
		var c *copyFirst
		if !errors.As(err, &c) {
			return err
		}
		e.copyLate(c)
	}
}

func (v *volume) locked(do func(e *epoch) error, spots []*spot) (*epoch, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	e := v.current()
	if e != nil && !v.lockless.Load() {
		defer func() { _ = lockFile(e.lock, unix.F_UNLCK) }()
	}
	for _, s := range spots {
		if err := s.refresh(v); err != nil {
			return e, err
		}
	}
	err := do(e)
	if e != nil {
		e.takeBack(err)
		if c := (*copyFirst)(nil); errors.As(err, &c) {
			e.users++
		}
	}
	return e, err
}

// current returns the journal in which a change is noted, locked. Another node, or another
// process, may have begun a newer one since the last change.
func (v *volume) current() *epoch {
	for {
		e, err := v.newest()
		if vanished(err) { // a journal was given up between the list and its opening
			e, err = v.newest()
		}
		if err != nil { // the journals were removed: no reason for a program to fail
			v.tell(fmt.Sprintf("%s: files do not go back until the next checkpoint: %v", v.place.path, err))
			v.e, v.known, v.lock = nil, true, nil
			return nil
		}
		if e != nil && !v.lockless.Load() {
			if err := e.acquire(); err != nil && err != errHeld {
				v.advise(fmt.Sprintf("%s: the file system has no locks (%v): files that several nodes change at the same moment may not go back", v.place.path, err))
				v.lockless.Store(true)
			}
		}
		if v.lock == nil || !v.retired(v.lock) {
			return e
		}
		if e != nil {
			_ = lockFile(e.lock, unix.F_UNLCK) // a copy may keep it open
		}
		v.forget()
	}
}

// lock is a file beside the journals, locked while a change is noted. At a new epoch and after a
// rollback a new file replaces it. The old file is marked as retired by a non-zero length, because
// a file server keeps the names of open files.
const lock = "lock"

func (v *volume) openLock() (*os.File, error) { return v.openFile(lock) }

// openFile opens or creates a file beside the journals. Another node may have replaced the file,
// which this node would otherwise not see for some time.
func (v *volume) openFile(name string) (*os.File, error) {
	if v.remote {
		_, _ = fresh(v.place.fd, "")
	}
	return v.j.disk.create(v.place.fd, name, 0)
}

func (v *volume) retired(f *os.File) bool {
	if v.remote {
		return isRetired(f, unix.AT_STATX_FORCE_SYNC)
	}
	return isRetired(f, 0)
}

// isRetired takes a flag of statx(2) that says whether a file server is asked.
func isRetired(f *os.File, sync int) bool {
	var st unix.Statx_t
	err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH|sync, unix.STATX_NLINK|unix.STATX_SIZE, &st)
	return err != nil || st.Nlink == 0 || st.Size > 0
}

// takeLock waits until no change is going on. A lost node may have the lock for some time.
func (v *volume) takeLock(ctx context.Context) (*os.File, error) {
	for {
		f, err := v.openLock()
		if err != nil {
			return nil, err
		}
		if busy := func() bool { return lockFile(f, unix.F_WRLCK) == unix.EAGAIN }; busy() {
			some, stop := context.WithTimeout(ctx, v.j.patience/2)
			wait(some, func() bool { return !busy() })
			stop()
		}
		if !v.retired(f) {
			return f, nil
		}
		_ = f.Close()
	}
}

// retire replaces the lock file, which makes all processes check which epoch is the newest.
func (v *volume) retire(old *os.File) error {
	d, tmp := v.j.disk, lock+"-"+rand.Text()
	err := d.touch(v.place.fd, tmp)
	if err == nil {
		err = d.rename(v.place.fd, tmp, v.place.fd, lock, 0)
	}
	if err == nil {
		err = d.truncate(old, 1)
	}
	return err
}

// refresh updates the path of a spot's directory.
func (s *spot) refresh(v *volume) error {
	p, err := pathOf(s.dir.fd)
	if err != nil {
		return err
	}
	s.dir.path = p
	if below(s.path(), v.place.path) || s.name != "" && isRemoved(s.dir.fd, p) {
		return unix.ENOENT // the program is in a directory that it removed, or finds what is not its own
	}
	if v.remote {
		if _, err := fresh(s.dir.fd, ""); err == unix.ESTALE {
			s.dir.uncache()
			return err
		}
		if s.name == "" {
			askAgain(unix.AT_FDCWD, p) // before it is opened again
		} else if err := v.findWay(s.dir); err != nil {
			return err
		} else {
			askAgain(s.dir.fd, s.name)
		}
	}
	if now := s.v; now != nil && !now.covers(s.path()) {
		return errMoved
	}
	return nil
}

// findWay checks that a directory is where this node believes it is. If another node has moved it,
// the check updates this node's view, and the call is retried.
//
// Expected errors: errMoved, once for each directory.
func (v *volume) findWay(d folder) error {
	if v.e == nil || v.e.has(record(names, d.id)) { // its place was noted before that
		return nil
	}
	for at := d; v.covers(at.path); {
		p, err := openFolder(at.fd, "..")
		if err != nil {
			return err
		}
		defer p.close()
		_, _ = fresh(p.fd, "")
		is, _, err := identify(p.fd, path.Base(at.path))
		if err != nil {
			return err
		}
		if is != at.id && v.e.astray[d.id] { // the program is in there, and no name leads to it
			v.tell(d.path + " was moved on another node: what is changed in it may not go back")
			return nil
		}
		if is != at.id {
			v.e.astray[d.id] = true
			return errMoved
		}
		if v.isRoot(at.id) {
			break
		}
		at = p
	}
	return nil
}

func (v *volume) isRoot(id fileID) bool {
	return slices.ContainsFunc(v.roots, func(r folder) bool { return r.id == id })
}

// lockFile locks or unlocks the first byte of a file for its open file description.
//
// Expected errors: EAGAIN when somebody else has it.
func lockFile(f *os.File, kind int16) error {
	if kind == unix.F_UNLCK {
		return lockBytes(f, kind, 0) // all
	}
	return lockBytes(f, kind, 1)
}

// lockedBytes returns the length of the lock that somebody else has, 0 for none.
func lockedBytes(f *os.File) int64 {
	l := unix.Flock_t{Type: unix.F_WRLCK, Len: 1}
	if unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &l) != nil || l.Type == unix.F_UNLCK {
		return 0
	}
	return l.Len
}

func lockBytes(f *os.File, kind int16, n int64) error {
	for {
		err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Len: n})
		if err != unix.EINTR {
			return err
		}
	}
}
