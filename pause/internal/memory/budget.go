package memory

import (
	"fmt"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// budget is the memory that the buffers and forks of one epoch may take, in bytes. Safe for concurrent use.
type budget struct {
	mu    sync.Mutex // guards the fields below
	room  int64      // for what could also be written in place
	most  int64      // with what has to be copied
	taken int64
}

// set plans the budget of an epoch of resident bytes. The buffers of earlier epochs count as free.
func (b *budget) set(g *Pool, resident int64) {
	if b.room, b.most = g.Options.Budget, g.Options.Budget; b.room > 0 {
		return
	}
	pids, inUse := g.tree.PIDs(), g.InUse()
	free := max(0, g.available(pids...)-g.Options.imageMemory(resident))
	free = min(free, addressSpaceLeft())
	b.room = roomWithin(inUse, free, writeMemory(resident, len(pids)))
	if g.Options.Backing == backingDisk && !g.Options.MayLinger && !g.Options.Polled.IsSet() { // no pressure ends its forks
		b.room = free / 4 * 3
	}
	b.most = (b.room + inUse + free) / 2
}

// addressSpaceLeft returns how many more bytes this process may map, by `ulimit -v`.
func addressSpaceLeft() int64 {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_AS, &limit) != nil || limit.Cur >= noLimit {
		return noLimit
	}
	status, _ := os.ReadFile(procfs.Path(os.Getpid(), "status")) // without it, a mapping that fails is no error either
	used, _ := procfs.Counter(status, "VmSize:")
	return max(0, int64(limit.Cur)-used<<10)
}

// roomWithin returns how large buffers of inUse bytes may become if free bytes are available, of which writing the
// image takes writing. They stay a third away from pressure; those that exist need only be free of it.
func roomWithin(inUse, free, writing int64) int64 {
	all := inUse + free
	room := min(max(min(all/4*3, all-headroom/2*3), min((all-writing)/4, headroom/2)), all-writing*2)
	if crowds, _ := pressure(inUse, free-writing, 1); !crowds {
		room = max(room, inUse)
	}
	return max(0, room)
}

// left returns what take would still give.
func (b *budget) left() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(0, b.room-b.taken)
}

// take deducts bytes, if there is room for them.
func (b *budget) take(bytes int64) bool { return b.takeWithin(bytes, &b.room) }

// require is take for memory without which the checkpoint fails.
func (b *budget) require(bytes int64) bool { return b.takeWithin(bytes, &b.most) }

func (b *budget) takeWithin(bytes int64, limit *int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if bytes > max(0, *limit-b.taken) {
		return false
	}
	b.taken += bytes
	return true
}

// takeUpTo deducts a buffer for as many of bytes as have room, and returns their number.
func (b *budget) takeUpTo(bytes int64) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	left := max(0, b.room-b.taken)
	if bufferSize(bytes) > left {
		bytes = left &^ (hugeSize - 1)
	}
	b.taken += bufferSize(bytes)
	return bytes
}

// give undoes take.
func (b *budget) give(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.taken -= bytes
}

// close leaves room only for what is required.
func (b *budget) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.room = 0
}

// WarnOfLimit returns a warning if a restart from the epoch would need more memory than the processes may use now.
// That happens because a restart gives each process its own copy of the pages that it has shared since a fork.
func (s *Epoch) WarnOfLimit() []string {
	if !slices.ContainsFunc(s.procs, func(c *Copy) bool { return c.forkShared }) {
		return nil
	}
	var need int64
	for _, c := range s.contents() {
		need += c.Bytes()
	}
	g := s.pool.gauge
	limit, err := g.tightest()
	if limit = g.polled.within(limit); err != nil || need <= limit.size {
		return nil
	}
	// The text stays the same while need varies, so that users are told once.
	return []string{fmt.Sprintf("a restart needs more memory than the limit of %s, as it copies the pages that forked processes share for each of them: "+
		"resume the job with as much memory as its checkpoint is large", job.SizeText(limit.size))}
}
