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

// LeftoverPrefix and an ID name a link: abandoned work has made that directory. The link is beside the epochs, and
// moves into the epoch in which the mkdir is repeated.
const LeftoverPrefix = "leftover-"

// MarkLeftover records that a rollback could not remove a directory that the job has made.
func (v *Volume) MarkLeftover(id vfs.ID) error {
	if err := v.Disk.Symlink("-", v.Place.FD, LeftoverPrefix+string(id)); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// Left is a directory beside the journals: files that could not be put back, under their IDs.
// They stay when the journals are removed.
const Left = "left"

// WrittenLog begins the name of a file for each process: the paths that it wrote, each ended by a NUL.
const WrittenLog = "written-"
