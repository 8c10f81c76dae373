package snapshot

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause/internal/tree"
)

// readClock reads the clocks in the first process; all processes have the same clocks. Ours may differ:
// a restarted program has its own time namespace.
func readClock(ctx context.Context, procs []*tree.Process) (image.Clock, error) {
	c := image.Clock{Wall: time.Now()}
	if len(procs) == 0 {
		return c, nil // all have ended
	}
	used, _ := tree.Gather(procs, func(p *tree.Process) (u image.Usage, _ error) { // what cannot be read counts as 0
		u.CPU, _ = procfs.CPUTime(p.PID)
		u.Written, _ = procfs.WrittenBytes(p.PID)
		return u, nil
	})
	for _, u := range used {
		c.Usage.CPU, c.Usage.Written = c.Usage.CPU+u.CPU, c.Usage.Written+u.Written
	}
	f := procs[0].Frozen
	b := f.Batch(f.Leader())
	at := b.Alloc(32)
	b.Call(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, at)
	b.Call(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, at+16)
	raw, err := b.Query(ctx, at, 32)
	if err != nil {
		return c, fmt.Errorf("clocks: %w", err)
	}
	word := func(i int) int64 { return int64(binary.LittleEndian.Uint64(raw[8*i:])) }
	c.MonotonicNS, c.BoottimeNS = word(0)*1e9+word(1), word(2)*1e9+word(3)
	return c, nil
}
