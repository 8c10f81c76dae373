package intercept

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Thread inspects the thread that makes a call. The descriptors that its methods return are closed after the call.
type Thread struct {
	ID int

	layer  *Layer
	worker *worker // nil in a detached call
	opened []int
	who    *person
	space  uint64 // its mount namespace, once that is known
}

// AsInit calls look, which inspects a process, and again with init's capabilities if the process's owner may not do that.
func (t *Thread) AsInit(look func() error) error {
	if t.worker == nil {
		return look()
	}
	return t.worker.rights.asInit(look)
}

// NoteUserNamespace records that processes may have other rights, or another file tree, than init gave them.
func (t *Thread) NoteUserNamespace() { t.layer.mixed.Store(true) }

// NoteLandlock records that processes may have fewer rights than /proc shows.
func (t *Thread) NoteLandlock() { t.layer.confined.Store(true) }

// HasOurRights reports whether the thread may do to files exactly what the worker may.
func (t *Thread) HasOurRights() bool {
	mixed, confined := t.layer.mixed.Load(), t.layer.confined.Load()
	if !mixed && !confined {
		return true
	}
	p, err := t.identity()
	return err == nil && (!confined || !mixed && !p.bound) && p.ids == t.worker.self.ids && p.caps == t.worker.self.caps
}

// HasOurCapabilities reports whether the thread has the capabilities of the worker.
func (t *Thread) HasOurCapabilities() bool {
	p, err := t.identity()
	return err == nil && p.caps == t.worker.self.caps
}

// AdoptUmask gives the worker the thread's umask.
func (t *Thread) AdoptUmask() error {
	p, err := t.identity()
	if err == nil {
		unix.Umask(p.umask)
	}
	return err
}

// identity returns that of the calling thread.
func (t *Thread) identity() (person, error) {
	if t.who == nil {
		p, err := t.worker.person(t.ID)
		if err != nil {
			return p, err
		}
		t.who = &p
	}
	return *t.who, nil
}

// HasOurIDs reports whether the caller numbers users as we do. A container may not, and is then left alone.
func (t *Thread) HasOurIDs() bool {
	users, err := procfs.UIDMap(t.ID)
	return err == nil && len(users) == 1 && users[0].Inside == os.Geteuid()
}

// Contained reports whether the caller has a mount namespace of its own.
func (t *Thread) Contained() bool {
	if !t.layer.mixed.Load() {
		return false
	}
	if t.space == 0 {
		var st unix.Stat_t
		if t.AsInit(func() error { return unix.Stat(procfs.Path(t.ID, "ns/mnt"), &st) }) != nil {
			return false // it has ended
		}
		t.space = st.Ino
	}
	return t.space != t.worker.view.space
}

// Chrooted reports whether the thread has init's mounts, but another root directory.
func (t *Thread) Chrooted() bool {
	var root unix.Stat_t
	return t.layer.mixed.Load() && !t.Contained() && t.AsInit(func() error { return unix.Stat(procfs.Path(t.ID, "root"), &root) }) == nil &&
		(root.Dev != t.worker.view.dev || root.Ino != t.worker.view.root)
}
