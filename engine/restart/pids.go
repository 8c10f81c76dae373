package restart

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// numberer is an Init that describes the ids of its namespace, as all of ours do.
type numberer interface {
	PIDs(ctx context.Context) (procfs.PIDs, error)
}

// ReadPIDs describes the ids of init's namespace. If init cannot, the next id is unknown and the limit is the host's.
func ReadPIDs(ctx context.Context, init Init) (procfs.PIDs, error) {
	if n, ok := init.(numberer); ok {
		return n.PIDs(ctx)
	}
	return procfs.PIDs{Max: procfs.PIDMax()}, nil
}

// seedRoom is how many free ids are wanted for the seeds, and for the helpers and threads that follow during a restart.
const seedRoom = 256

// chooseSeedPID returns the pid of the first seed in a namespace with the given pid_max. Later processes are numbered
// from there, so it is where the job had got to: its new processes must not get the ids of those that have ended, after
// which files may be named. It moves on, as the kernel does, to where the image leaves room.
//
// Expected errors: image.ErrMismatch.
func chooseSeedPID(m *image.Manifest, pidMax int) (int, error) {
	last := m.LastPID()
	if last >= pidMax {
		return 0, fmt.Errorf("%w: kernel.pid_max is %d, and the job has process id %d", image.ErrMismatch, pidMax, last)
	}
	taken := append(m.PIDs(), pidMax)
	next := max(cmp.Or(m.NextPID, last+1), job.FirstPID)
	best, most := next, 0
	for _, from := range []int{next, job.FirstPID} {
		first, _ := slices.BinarySearch(taken, from)
		for _, id := range taken[first:] {
			if id-from >= seedRoom {
				return from, nil
			}
			if id-from > most {
				best, most = from, id-from
			}
			from = id + 1
		}
	}
	return best, nil
}
