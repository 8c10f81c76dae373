package memory

import (
	"runtime"
	"time"
)

const (
	brakeLate  = 100 * time.Millisecond // how long a look and the freeze may take on a busy machine
	brakeLeast = 64 << 20               // bytes that it keeps free; writing needs some of them
	doubling   = 4 << 30                // bytes a second of which a thread can make second versions
)

// Brake returns a function that says whether the processes have to be frozen for the image to catch up,
// and its first answer. The function is nil unless the epoch is lean, or is written from forked copies.
func (s *Epoch) Brake() (stand func(standing bool) bool, first bool) {
	g, sources, pids := s.pool, s.sources(), s.pool.tree.PIDs()
	if !s.lean && len(sources) == 0 {
		return nil, false
	}
	forked := func() (sum int64) {
		for _, src := range sources {
			sum += src.forked.Load()
		}
		return sum
	}
	threads := min(max(1, g.threads), runtime.NumCPU(), growers)
	g.gauge.polled.forget() // the forks are new
	z := squeeze{begin: g.available(pids...), burst: int64(float64(threads) * doubling * brakeLate.Seconds())}
	if !g.Options.MayLinger { // under a polled limit, which has counted the second versions already
		return func(bool) bool { return forked() > 0 && z.stand(false, g.available(pids...), 0) }, false
	}
	return func(standing bool) bool { return z.stand(standing, g.available(pids...), forked()) }, z.stand(false, z.begin, forked())
}

// squeeze decides when the ranks are paused. All figures are bytes.
type squeeze struct {
	begin int64 // what was free at first
	burst int64 // what the ranks can write before a brake has stopped them
}

// stand says whether the ranks have to stand; forked is what the frozen copies still have. They run only
// while there is room for the second versions that they can make before the next look. As they may also
// grow, they stand when three quarters of what was free are used up. They go on at twice those margins.
func (s squeeze) stand(standing bool, available, forked int64) bool {
	times := int64(1)
	if standing {
		times = 2
	}
	return available < max(times*s.begin/4, times*brakeLeast+min(forked, times*s.burst))
}
