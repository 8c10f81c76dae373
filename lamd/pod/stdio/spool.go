package stdio

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/engine/pid1"
)

// Bounds on how much of a stream is kept after its readers have received it.
const (
	// spoolKeep is what is kept in any case, in bytes, for three reasons: what
	// a reader was sent may not have arrived when a daemon on the way dies; the
	// next image takes the newest bytes along (maxTail); people like to see
	// where a job is when they attach.
	spoolKeep = 16 << 20
	// podKeep is shared by the ranks of a pod if they are many; no stream keeps less than 2*minTail.
	podKeep = 4 * spoolKeep
	// spoolStep is how much space is freed at a time, in bytes.
	spoolStep = 1 << 20
)

// cover lets readers of committed output see the bytes below the offsets: an
// epoch that was taken there is committed.
func (o *outputs) cover(at map[streamKey]int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.covered, o.raised = at, 0
	o.trim()
	o.notify()
}

// trim frees the space of acknowledged bytes. They stay for a slower reader, up to maxBacklog for all
// ranks together. Precondition: mu is held.
func (o *outputs) trim() {
	ranks := int64(len(o.streams) / 2)
	for k, s := range o.streams {
		to := s.acked
		for c := range o.readers {
			if pos, ok := c.pos[k]; ok {
				to = min(to, pos)
			}
		}
		to = max(to, s.acked-maxBacklog/ranks) - max(min(spoolKeep, podKeep/ranks), 2*minTail)
		if to-s.low < spoolStep {
			continue
		}
		err := unix.Fallocate(pid1.FD(s.file), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, s.low-s.base, to-s.low)
		if errors.Is(err, unix.EOPNOTSUPP) || err == nil {
			s.low = to // the same on all file systems, even those that do not free the space
		}
	}
}

// follow protects what a reader has not read from being trimmed, until the returned function is
// called. An onlooker protects nothing: an unattended page must not fill the disk to which the ranks
// write.
func (o *outputs) follow(c *cursor) (leave func()) {
	if c.tail > 0 {
		return func() {}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.readers[c] = true
	o.room.Broadcast()
	return func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		delete(o.readers, c)
		o.room.Broadcast()
	}
}
