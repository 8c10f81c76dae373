package journal

import (
	"crypto/rand"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// Entries beside the epochs.
const (
	// lock is a file that every recording process has open. At a new epoch and after a rollback a new file replaces it.
	// The old one is marked as retired by a non-zero length, because a file server keeps the names of open files.
	// Processes of format 1 lock it for each change.
	lock = "lock"
	// peers is the directory of package gate. Its time of last change is that of a node's last turn.
	peers = "peers"
)

// isRetired takes a flag of statx(2) that says whether a file server is asked.
func isRetired(f *os.File, sync int) bool {
	var st unix.Statx_t
	err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH|sync, unix.STATX_NLINK|unix.STATX_SIZE, &st)
	return err != nil || st.Nlink == 0 || st.Size > 0
}

// retire replaces the lock file, which makes all processes check which epoch is the newest.
func (v *diskVolume) retire() error {
	old, err := v.openFile(lock)
	if err != nil {
		return err
	}
	defer old.Close()
	d, tmp := v.disk, lock+"-"+rand.Text()
	if err = d.touch(v.place.fd, tmp); err == nil {
		err = d.rename(v.place.fd, tmp, v.place.fd, lock, 0)
	}
	if err == nil {
		err = d.truncate(old, 1)
	}
	return err
}

// counter is a file beside the journals. Its length grows with every epoch, so that Next never
// returns a used number. Every process that has the journals open holds a lock on it.
const counter = "counter"

func (v *diskVolume) openCounter() (err error) {
	if v.count, err = v.disk.create(v.place.fd, counter, 0); err == nil {
		_ = lockFile(v.count, unix.F_RDLCK) // without locks Alone cannot tell
	}
	return err
}

// counted returns the value of the counter.
func (v *diskVolume) counted() int64 {
	var st unix.Stat_t
	if unix.Fstat(int(v.count.Fd()), &st) != nil {
		return 0 // after Close
	}
	return st.Size
}

// raise increases the counter, to n at least.
func (v *diskVolume) raise(n job.Epoch) error {
	to := max(v.counted()+1, int64(n)) //nolint:gosec // far from the limit
	return v.disk.truncate(v.count, to)
}

// isOpen reports whether somebody else has the journals of a counter open.
func isOpen(count *os.File) bool {
	l := unix.Flock_t{Type: unix.F_WRLCK, Len: 1}
	return unix.FcntlFlock(count.Fd(), unix.F_OFD_GETLK, &l) == nil && l.Type != unix.F_UNLCK
}

// playing is a file beside the journals. Its length is the epoch to which files are being rolled
// back, or 0. A playback holds a write lock on it, and a removal of the journals a read lock.
const playing = "playing"

// errPlaying means that a playback is under way.
var errPlaying = errors.New("files are being put back at this moment")

// isPlaying is checked before each step that gives something up: a playback in another
// process does not call Flush here.
func (v *diskVolume) isPlaying() bool {
	mark, err := fresh(v.place.fd, playing)
	return err != nil || mark.Size > 0
}

// played is the suffix of the link that is created beside a claim's link once its playback is done.
const played = ".played"

// leftover and an ID name a link: abandoned work has made that directory. The link is beside the epochs, and
// moves into the epoch in which the mkdir is repeated.
const leftover = "leftover-"

// markLeftover records that a rollback could not remove a directory that the job has made.
func (v *diskVolume) markLeftover(id fileID) error {
	if err := v.disk.symlink("-", v.place.fd, leftover+string(id)); !errors.Is(err, unix.EEXIST) {
		return err
	}
	return nil
}

// left is a directory beside the journals: files that could not be put back, under their IDs.
// They stay when the journals are removed.
const left = "left"

// writtenLog begins the name of a file for each process: the paths that it wrote, each ended by a NUL.
const writtenLog = "written-"
