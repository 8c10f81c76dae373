package journal

import (
	"crypto/rand"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
)

// keepName notes what a name leads to, before that changes.
func (e *epoch) keepName(s *spot) {
	if e == nil {
		return
	}
	note := e.touch
	if s.name == "" {
		note = e.touchUnnamed
	}
	if err := e.v.withRoom(func() error { return note(s.dir, s.name) }); err != nil {
		e.loseName(s, err)
	}
}

// mustCopy reports whether a file of the epoch has contents that are kept nowhere.
func (e *epoch) mustCopy(id fileID) bool {
	if e == nil || !e.has(record(inodes, id)) || e.has(record(contents, id)) || e.has(record(losses, id)) {
		return false
	}
	a, err := e.attributes(id)
	return err != nil || a.size > 0
}

func (e *epoch) attributes(id fileID) (attributes, error) {
	if e.v.remote { // another node may have noted them again
		_, _ = fresh(e.dir.fd, inodes)
	}
	text, err := readLink(e.dir.fd, record(inodes, id))
	if err != nil {
		return attributes{}, err
	}
	return parseAttributes(text)
}

// copyFirst asks for a copy outside of the lock.
type copyFirst struct {
	id   fileID
	path string
	from *os.File
	size int64
	used int64 // of the disk
}

func (c *copyFirst) Error() string { return "to be copied first: " + c.path }

// keepContents keeps what was in a file at the epoch, before that is changed. What was
// added since does not matter.
//
// Expected errors: *copyFirst, after which the call is retried.
func (e *epoch) keepContents(s *spot, f file, most int64) error {
	if !f.is(unix.S_IFREG) || !e.mustCopy(f.id) {
		return nil
	}
	a, err := e.attributes(f.id)
	if err != nil {
		e.lose(f.id, s.path(), err)
		return nil
	}
	from, err := e.v.j.disk.openToRead(in(s.dir.fd, s.name))
	if err != nil {
		e.lose(f.id, s.path(), err)
		return nil
	}
	e.v.forgetContents(from)
	c := &copyFirst{id: f.id, path: s.path(), from: from, size: a.size, used: min(a.size, f.takes())}
	if err = e.clone(c); err != nil && err != errHeld {
		switch {
		case c.used > most:
			e.lose(f.id, c.path, errors.New(job.SizeText(c.size)+" are too much to copy before a change in place"))
			err = nil
		case c.used > e.v.j.quick:
			return c
		default:
			err = e.v.withRoom(func() error { return e.copyAside(c, false) })
		}
	}
	if err == errHeld { // a copy is under way: wait for it outside the lock, not to block others
		return c
	}
	_ = from.Close()
	if err != nil {
		e.lose(f.id, c.path, err)
	}
	return nil
}

// openToRead opens a file that its owner may have no right to read.
func (d disk) openToRead(name string) (*os.File, error) {
	return filesys.OpenToRead(name, func(name string, mode uint32) error { return d.chmod(unix.AT_FDCWD, name, mode) })
}

// clone keeps contents by sharing their blocks, where the file system can.
//
// Expected errors: errHeld, when a copy is under way.
func (e *epoch) clone(c *copyFirst) error {
	if e.v.cloneless {
		return unix.EOPNOTSUPP
	}
	err := e.build(c, false, func(to *os.File) error { return unix.IoctlFileClone(int(to.Fd()), int(c.from.Fd())) })
	e.v.cloneless = errors.Is(err, unix.EOPNOTSUPP)
	return err
}

// copyAside copies a file's contents into the journal. A second caller waits, or gets errHeld.
func (e *epoch) copyAside(c *copyFirst, wait bool) error {
	return e.build(c, wait, func(to *os.File) error {
		if err := e.v.affords(c.used); err != nil {
			return err
		}
		return copySparse(to, c.from, c.size)
	})
}

// copyLate makes the copy that a copyFirst asked for, outside the lock, and closes the epoch.
func (e *epoch) copyLate(c *copyFirst) {
	err := e.v.withRoom(func() error { return e.copyAside(c, true) })
	_ = c.from.Close()
	e.v.mu.Lock()
	defer e.v.mu.Unlock()
	if err != nil {
		e.lose(c.id, c.path, err)
	}
	e.close()
}

// copyNow is keepContents for a playback, which keeps nobody waiting.
func (e *epoch) copyNow(s *spot, f file) {
	var late *copyFirst
	if errors.As(e.keepContents(s, f, e.v.j.cfg.Largest), &late) {
		e.users++
		e.copyLate(late)
	}
}

// build makes a copy, which appears in the journal when it is whole.
func (e *epoch) build(c *copyFirst, wait bool, fill func(to *os.File) error) error {
	to, tmp, err := e.draft(c.id, wait)
	if to == nil {
		return err
	}
	defer func() { _ = to.Close() }()
	err = to.Truncate(0) // a process may have died while writing it
	if err == nil {
		err = fill(to)
	}
	if err == nil {
		err = to.Truncate(c.size)
	}
	if err == nil {
		err = e.v.send(to)
	}
	if e.lock != nil && e.v.retired(e.lock) { // others may have changed it meanwhile: the newer epoch has it
		return e.v.j.disk.unlink(e.dir.fd, tmp)
	}
	if err == nil {
		e.v.added.add(c.used, 1)
		// The first copy counts: after it the file may have changed.
		err = e.v.j.disk.link(e.dir.fd, tmp, e.dir.fd, record(contents, c.id))
		if err != nil && err != unix.EEXIST { // no links on this file system
			return e.v.j.disk.rename(e.dir.fd, tmp, e.dir.fd, record(contents, c.id), 0)
		}
		err = nil
	}
	return errors.Join(err, e.v.j.disk.unlink(e.dir.fd, tmp))
}

// draft opens an unfinished copy exclusively: a second caller waits, or gets errHeld. It returns
// nil if the copy was finished meanwhile.
func (e *epoch) draft(id fileID, wait bool) (*os.File, string, error) {
	tmp := record(copying, id)
	lockless := e.v.lockless.Load()
	if lockless { // no lock to wait on: each process makes its own copy
		tmp += "." + rand.Text()
	}
	for {
		to, err := e.v.j.disk.create(e.dir.fd, tmp, 0)
		if err != nil {
			return nil, "", err
		}
		if !lockless {
			if err = e.v.j.acquireDraft(to, wait); err == errHeld {
				_ = to.Close()
				if !wait {
					return nil, "", err
				}
				lockless, tmp = true, tmp+"."+rand.Text()
				continue
			}
		}
		var done, ours, now fileID
		if err == nil {
			done, _, err = identify(e.dir.fd, record(contents, id))
		}
		if err == nil {
			ours, _, err = identify(int(to.Fd()), "")
		}
		if err == nil {
			now, _, err = identify(e.dir.fd, tmp)
		}
		if err == nil && done == nothing && ours == now {
			return to, tmp, nil
		}
		_ = to.Close()
		if err != nil || done != nothing {
			return nil, "", err
		}
	}
}
