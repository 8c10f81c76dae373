package nodeapi

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// Lease terms (docs/ARCHITECTURE.md, Fencing). The margin is for clocks that drift, which is
// next to nothing, and for a supervisor that stops its ranks late: by 40 ms at most, measured
// with 8 ranks that poll, on 2 cores with a load of 18.
const (
	LeaseTTL     = time.Second
	LeaseRenew   = 200 * time.Millisecond
	LeaseMargin  = 250 * time.Millisecond
	LeaseTimeout = 500 * time.Millisecond // of the leader's answer, and then of a supervisor's
)

// RetryPause is how long a daemon waits before it sends a request again.
const RetryPause = 100 * time.Millisecond

// BootTime reads CLOCK_BOOTTIME in nanoseconds: it goes on while the machine
// sleeps, so a sleeping node's lease runs out (clock_gettime(2)).
func BootTime() (int64, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return 0, fmt.Errorf("read CLOCK_BOOTTIME: %w", err)
	}
	return ts.Nano(), nil
}
