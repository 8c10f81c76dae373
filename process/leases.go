package process

import (
	"context"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/job"
)

// takeLeases makes process p retake the read leases that it has lost. A lease signals every change
// of its file, but only while it is held, so a change since the epoch yields a note. It runs
// before Restore, as taking a lease sets the receiver of its signal. Source: fcntl(2), F_SETLEASE.
//
// Expected errors: EAGAIN (somebody has the file open for writing); those of proc.Batch.Run.
func (x *Descriptions) takeLeases(ctx context.Context, f *proc.Frozen, p *image.Process) error {
	for _, l := range p.Leases {
		b := f.Batch(f.Leader())
		has := b.Call(unix.SYS_FCNTL, uint64(l.FD), unix.F_GETLEASE) //nolint:gosec // a descriptor
		err := b.Run(ctx)
		if err == nil && has.Ret != unix.F_RDLCK {
			b.Call(unix.SYS_FCNTL, uint64(l.FD), unix.F_SETLEASE, unix.F_RDLCK) //nolint:gosec // likewise
			err = b.Run(ctx)
		}
		var now os.FileInfo
		if err == nil {
			now, err = os.Stat(fmt.Sprintf("/proc/%d/fd/%d", f.PID, l.FD))
		}
		if err != nil {
			return fmt.Errorf("lease of %s: %w", l.Path, err)
		}
		if now.Size() != l.Size || now.ModTime().UnixNano() != l.MtimeNS {
			x.Note(job.Notef(job.NoteFile, "%s changed since the epoch, and the program, which has a lease on it, is not told", l.Path))
		}
	}
	return nil
}
