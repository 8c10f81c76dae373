package stream

import (
	"context"
	"fmt"
	"net/netip"
	"runtime"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// Streams works on the connections of one pod. Its only state is the connections that it has
// promoted.
type Streams struct {
	sys   *kernel.Sys
	netns int
	local bool // both ends of every connection are here: no privilege needed
	job   netip.Prefix
	log   zerolog.Logger

	resets bool // see Resetting

	listFDs func(pid int) ([]int, error) // the descriptors that Scan looks at; all must stay open meanwhile

	promoted *promotions // nil unless Over
}

// New returns the Streams of a pod. netns is a descriptor of the pod's network
// namespace, for new sockets; it stays the caller's and must stay open. A
// negative netns means that the caller itself lives in that namespace.
func New(sys *kernel.Sys, netns int, log zerolog.Logger) *Streams {
	return &Streams{sys: sys, netns: netns, listFDs: procfs.FDs, log: log.With().Str("component", "stream").Logger()}
}

// Process is a frozen process of the pod.
type Process struct {
	PID  int // in the caller's pid namespace
	Rank job.Rank
}

// Slot says which socket a descriptor of a process stands for. Cookie is the
// SO_COOKIE that names the socket in a Record.
type Slot struct {
	Rank    job.Rank
	PID     int // as in Process
	FD      int
	CloExec bool
	Cookie  uint64
}

// Forget makes the kernel drop every connection of the pod's namespace. It is for the end of a pod:
// closed connections with unacknowledged bytes would otherwise linger for minutes, holding their
// memory and the namespace.
//
// Expected errors: kernel errors with EPERM, EOPNOTSUPP (a kernel without
// CONFIG_INET_DIAG_DESTROY).
func (s *Streams) Forget() error {
	n, err := s.sys.TCPDestroyAll(s.netns)
	if err != nil {
		return fmt.Errorf("stream: forget connections: %w", err)
	}
	s.log.Debug().Int("connections", n).Msg("connections forgotten")
	return nil
}

// The number of connections that justifies one core: below twice that, distributing the work costs
// more than it gains. Captures take about ten microseconds each, everything else a hundred.
const (
	grainQuick = 8
	grain      = 2
)

// each runs fn for 0..n-1, on one core per grain of them. It stops at the first
// error or when ctx ends.
func each(ctx context.Context, n, grain int, fn func(i int) error) error {
	workers := max(1, min(runtime.GOMAXPROCS(0), n/grain))
	work := func(ctx context.Context, first int) error {
		for i := first; i < n; i += workers {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if err := fn(i); err != nil {
				return err
			}
		}
		return nil
	}
	if workers == 1 {
		return work(ctx, 0)
	}
	g, ctx := errgroup.WithContext(ctx)
	for w := range workers {
		g.Go(func() error { return work(ctx, w) })
	}
	return g.Wait()
}
