package intercept

// What a thread sees of files if it has other users than the worker: in a container, or after root has become somebody else.

import (
	"errors"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// AssumeMixed is Thread.NoteUserNamespace for a layer in which no handler would call that.
func (l *Layer) AssumeMixed() { l.mixed.Store(true) }

// IsPlain reports whether the thread is known to have the worker's file tree, users and permissions.
func (t *Thread) IsPlain() bool { return !t.layer.mixed.Load() }

// MayReach reports whether the thread may search the directories through which Lookup has found a name.
func (t *Thread) MayReach(dir int, name string, follow bool) bool {
	if t.IsPlain() {
		return true
	}
	if p, err := t.identity(); err != nil || p.ids == t.worker.self.ids {
		return err == nil
	}
	st, err := procfs.ReadStatus(t.ID)
	if err == nil && !path.IsAbs(name) {
		dir, err = t.Lookup(dir, "", true)
	}
	if err != nil || st.UID[3] == 0 {
		return err == nil
	}
	flags := unix.AT_SYMLINK_NOFOLLOW
	if follow {
		flags = 0
	}
	// These calls of package unix change only this thread. If they fail, the caller cannot have made them, either.
	groups, _ := unix.Getgroups()
	_, _, _ = unix.Setgroups(st.Groups), unix.Setfsgid(st.GID[3]), unix.Setfsuid(st.UID[3])
	err = unix.Fstatat(dir, name, new(unix.Stat_t), flags)
	_, _, _ = unix.Setfsuid(os.Geteuid()), unix.Setfsgid(os.Getegid()), unix.Setgroups(groups)
	return t.worker.rights.set(&t.worker.rights.heirs) == nil && !errors.Is(err, unix.EACCES)
}

// MapOwner translates the owner and group of a file into the numbers of the thread's user namespace.
func (t *Thread) MapOwner(uid, gid *uint32) error {
	if t.IsPlain() || t.ReadLink(t.ProcDir(), "ns/user") == t.worker.users {
		return nil
	}
	var theirs string
	err := t.AsInit(func() (err error) { theirs, err = os.Readlink(procfs.Path(t.ID, "ns/user")); return err })
	if err != nil || theirs == t.worker.users {
		return err
	}
	users, err := procfs.UIDMap(t.ID)
	groups, failed := procfs.GIDMap(t.ID)
	*uid, *gid = mapInward(users, *uid), mapInward(groups, *gid)
	return errors.Join(err, failed)
}

func mapInward(m procfs.IDMap, id uint32) uint32 {
	const overflow = 65534 // user_namespaces(7)
	for _, r := range m {
		if offset := int(id) - r.Outside; offset >= 0 && offset < r.Count {
			return uint32(r.Inside + offset)
		}
	}
	return overflow
}
