package store

import (
	"crypto/rand"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Entries beside the epochs.
const (
	// Lock is a file that every recording process has open. At a new epoch and after a rollback a new file replaces it.
	// The old one is marked as retired by a non-zero length, because a file server keeps the names of open files.
	// Processes of format 1 lock it for each change.
	Lock = "lock"
	// peers is the directory of package gate. Its time of last change is that of a node's last turn.
	peers = "peers"
)

// IsRetired takes a flag of statx(2) that says whether a file server is asked.
func IsRetired(f *os.File, sync int) bool {
	var st unix.Statx_t
	err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH|sync, unix.STATX_NLINK|unix.STATX_SIZE, &st)
	return err != nil || st.Nlink == 0 || st.Size > 0
}

// Retire replaces the lock file, which makes all processes check which epoch is the newest.
func (v *Volume) Retire() error {
	old, err := v.OpenFile(Lock)
	if err != nil {
		return err
	}
	defer old.Close()
	d, tmp := v.Disk, Lock+"-"+rand.Text()
	if err = d.Touch(v.Place.FD, tmp); err == nil {
		err = d.Rename(v.Place.FD, tmp, v.Place.FD, Lock, 0)
	}
	if err == nil {
		err = d.Truncate(old, 1)
	}
	return err
}

// Counter is a file beside the journals. Its length grows with every epoch, so that Next never
// returns a used number. Every process that has the journals open holds a lock on it.
const Counter = "counter"

func (v *Volume) openCounter() (err error) {
	if v.Counter, err = v.Disk.Create(v.Place.FD, Counter, 0); err == nil {
		_ = vfs.LockFile(v.Counter, unix.F_RDLCK) // without locks Alone cannot tell
	}
	return err
}

// Counted returns the value of the counter.
func (v *Volume) Counted() int64 {
	var st unix.Stat_t
	if unix.Fstat(int(v.Counter.Fd()), &st) != nil {
		return 0 // after Close
	}
	return st.Size
}

// Raise increases the counter, to n at least.
func (v *Volume) Raise(n job.Epoch) error {
	to := max(v.Counted()+1, int64(n)) //nolint:gosec // far from the limit
	return v.Disk.Truncate(v.Counter, to)
}

// IsOpen reports whether somebody else has the journals of a counter open.
func IsOpen(count *os.File) bool {
	l := unix.Flock_t{Type: unix.F_WRLCK, Len: 1}
	return unix.FcntlFlock(count.Fd(), unix.F_OFD_GETLK, &l) == nil && l.Type != unix.F_UNLCK
}

// Playing is a file beside the journals. Its length is the epoch to which files are being rolled
// back, or 0. A playback holds a write lock on it, and a removal of the journals a read lock.
const Playing = "playing"

// ErrPlaying means that a playback is under way.
var ErrPlaying = errors.New("files are being put back at this moment")

// IsPlaying is checked before each step that gives something up: a playback in another
// process does not call Flush here.
func (v *Volume) IsPlaying() bool {
	mark, err := vfs.StatFresh(v.Place.FD, Playing)
	return err != nil || mark.Size > 0
}

// PlayedSuffix is the suffix of the link that is created beside a claim's link once its playback is done.
const PlayedSuffix = ".played"

// LeftoverPrefix and an ID name a link: abandoned work has made that directory or lock file. The link is beside the
// epochs, and moves into the epoch in which the creation is repeated.
const LeftoverPrefix = "leftover-"

// MarkLeftover records that a rollback has left a directory or lock file that the job has made.
func (v *Volume) MarkLeftover(id vfs.ID) error {
	if err := v.Disk.Symlink("-", v.Place.FD, LeftoverPrefix+string(id)); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// Left is a directory beside the journals: files that could not be put back, under their IDs.
// They stay when the journals are removed.
const Left = "left"

// Beside the epochs, while the job is stopped.
const (
	Stop     = "stop"         // how the job left its files: StopList, and copies of small ones under their IDs
	StopList = Stop + "/list" // is written once, when the job's processes have ended
)

// IsStopped reports whether the job's processes were ended in order.
func (v *Volume) IsStopped() bool {
	f, err := v.LookFresh(v.Place.FD, Stop)
	return err == nil && f.ID != vfs.Nothing
}

// boot is a link beside the epochs of a local disk. It leads to the vfs.BootID under which they were last used.
const boot = "boot"

// MarkBoot reports whether the machine has booted since the last call. Nothing in a journal is synced, so a loss of power
// can leave it incomplete.
func (v *Volume) MarkBoot() (booted bool) {
	if v.Remote {
		return false
	}
	was, _ := vfs.ReadLink(v.Place.FD, boot) // a new place, or one of an earlier release
	if was != vfs.BootID() {
		_ = unix.Unlinkat(v.Place.FD, boot, 0)
		_ = unix.Symlinkat(vfs.BootID(), v.Place.FD, boot) // without room, the next boot goes unnoticed
	}
	return was != "" && was != vfs.BootID()
}

// WrittenLog begins the names of the lists of written paths that earlier releases kept beside the epochs.
const WrittenLog = "written-"

// Unattended is a link beside the epochs of a batch job that restarts. It leads to the name of the epoch at which the job
// was killed while it was frozen, or to "-".
const Unattended = "unattended"

// IsUnattended reports whether a restart cannot ask the user.
func (v *Volume) IsUnattended() bool {
	_, err := vfs.StatFresh(v.Place.FD, Unattended)
	return err == nil
}

// StayedFrozen reports whether the job is known not to have run since the epoch.
func (e *Epoch) StayedFrozen() bool {
	text, _ := vfs.ReadLink(e.Volume.Place.FD, Unattended) // else it is not known
	return text == EpochName(e.N) && !e.Has(Resumed)
}
