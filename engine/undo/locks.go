package undo

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/process"
	"github.com/lampause/lampause/process/ptrace"
)

// largestLockFile is the size in bytes up to which a locked file counts as a lock file, which its holders may rewrite.
const largestLockFile = 4096

// exitTime lets the killed processes of a crashed run release their locks.
const exitTime = 2 * time.Second

// TakenLocks returns findings for the file locks of a checkpoint that another program is known to have taken since. The
// locks of a job that waits in the queue are free. exact is as in Target.
func TakenLocks(ctx context.Context, files journal.Config, images *image.JobDir, e job.Epoch, exact bool) (notes []job.Note) {
	var held, taken []string
	for pod := job.PodIndex(0); ; pod++ {
		img, err := images.Summary(e, pod)
		if err != nil { // there is no further pod, or the restart reports the error
			break
		}
		m := img.Manifest()
		for i := range m.Processes {
			for fd, l := range process.LocksOf(&m.Processes[i], m.Descriptions) {
				d := m.Description(fd.Desc)
				if held = append(held, d.Path); d.Object == 0 && len(taken) == 0 && wasTaken(ctx, d, l, exact) {
					taken = append(taken, d.Path)
				}
			}
		}
		_ = img.Close() // read only
	}
	slices.Sort(held)
	taken = append(taken, journal.LockedSinceStop(files, slices.Compact(held))...)
	for _, path := range slices.Compact(slices.Sorted(slices.Values(taken))) {
		notes = append(notes, job.Notef(job.NoteLock,
			"another program took the job's lock of %s while the job was not running; check that the two have not done the same work", path))
	}
	return notes
}

// wasTaken reports whether somebody holds a lock now, or has rewritten its lock file. exact says that the job has not run
// since the checkpoint. Otherwise the change may be its own, and a file server may keep the lock for a lost node.
func wasTaken(ctx context.Context, d *image.Description, l procfs.Lock, exact bool) bool {
	fd, err := unix.Open(d.Path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false // the restart reports that
	}
	defer func() { _ = unix.Close(fd) }() // read only
	var st unix.Stat_t
	if d.File == nil || unix.Fstat(fd, &st) != nil || st.Ino != d.File.Ino || !exact && !filesys.KindOf(fd).Local() {
		return false
	}
	isHeld := func() bool {
		holder, _ := ptrace.LockHolder(fd, l, nil) // likewise
		return holder != ""
	}
	if !exact {
		return isHeld() && wait.Sleep(ctx, exitTime) && isHeld()
	}
	return isHeld() || l.Write && st.Mode&unix.S_IFMT == unix.S_IFREG && d.File.Size <= largestLockFile && st.Mtim.Nano() != d.File.Written
}
