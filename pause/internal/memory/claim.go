package memory

import (
	"errors"
	"math"
	"math/rand/v2"
	"os"

	"golang.org/x/sys/unix"
)

// claim announces the memory that a checkpoint may take to all other checkpoints under the same limit.
// It is a read lock of that many bytes on the directory of the control group. So it needs no right to
// write, is seen from every namespace, and ends with its process.
type claim struct {
	dir   *os.File
	bytes int64
}

// mostClaims bounds the search for the claims of others.
const mostClaims = 256

// newClaim claims bytes under the limit that dir stands for.
func newClaim(dir string, bytes int64) (*claim, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	lock := unix.Flock_t{Type: unix.F_RDLCK, Start: rand.Int64N(1 << 62), Len: max(1, bytes)} //nolint:gosec // only keeps claims apart
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &lock); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &claim{dir: f, bytes: lock.Len}, nil
}

// others returns the number and the sum of all other claims. c may be nil.
func (c *claim) others() (n, bytes int64, err error) {
	for gaps := [][2]int64{{0, math.MaxInt64}}; c != nil && len(gaps) > 0 && n < mostClaims; gaps = gaps[1:] {
		from, to := gaps[0][0], gaps[0][1]
		if from >= to {
			continue
		}
		lock := unix.Flock_t{Type: unix.F_WRLCK, Start: from, Len: to - from}
		if err := unix.FcntlFlock(c.dir.Fd(), unix.F_OFD_GETLK, &lock); err != nil {
			return 0, 0, err
		}
		if lock.Type != unix.F_UNLCK && lock.Len > 0 { // a lock of the whole file is no claim
			n, bytes = n+1, bytes+min(lock.Len, 1<<50)
			gaps = append(gaps, [2]int64{from, lock.Start}, [2]int64{lock.Start + lock.Len, to})
		}
	}
	return n, bytes, nil
}

// release withdraws the claim. c may be nil, or released.
func (c *claim) release() {
	if c != nil {
		_ = c.dir.Close() // read only
	}
}
