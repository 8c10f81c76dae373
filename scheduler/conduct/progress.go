package conduct

import (
	"cmp"
	"time"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/job"
)

// A request that takes work has no fixed deadline. It fails when the work has made no progress for the request's
// limit. Until then, a try that times out is repeated, and the node lets the repetition join the work under way.

// headway is what nodes have reported of their work for a job.
type headway struct {
	at      time.Duration            // of the last progress in the job's current step
	awaited map[diskWork]string      // what each supervisor waits for
	copies  map[diskWork]copyHeadway // the last progress of images on their way to nodes
}

type copyHeadway struct {
	epoch job.Epoch
	at    time.Duration
}

// follower tells a request how its work goes.
type follower struct {
	limit   time.Duration        // of the time without progress
	moved   func() time.Duration // when progress was last made
	awaited func() string        // what holds the work up
}

// working takes the report of a supervisor.
func (h *headway) working(now time.Duration, ev Working) {
	if h.awaited == nil {
		h.awaited = map[diskWork]string{}
	}
	if h.awaited[diskWork{ev.Pod, ev.Node}] = ev.Awaited; ev.Moved {
		h.at = now
	}
}

// copied notes the progress of an image.
func (h *headway) copied(now time.Duration, ev Advanced) {
	if h.copies == nil {
		h.copies = map[diskWork]copyHeadway{}
	}
	h.copies[diskWork{ev.Pod, ev.Node}] = copyHeadway{ev.Epoch, now}
}

// ofStep follows work of a pod on a node. The progress of any pod counts, as they wait for each other.
func (h *headway) ofStep(w diskWork, limit time.Duration) *follower {
	return &follower{
		limit:   limit,
		moved:   func() time.Duration { return h.at },
		awaited: func() string { return cmp.Or(h.awaited[w], "an answer from its supervisor") },
	}
}

// ofCopy follows an image on its way to a node.
func (h *headway) ofCopy(w diskWork, epoch job.Epoch, limit time.Duration) *follower {
	return &follower{
		limit: limit,
		moved: func() time.Duration {
			if last := h.copies[w]; last.epoch == epoch {
				return last.at
			}
			return 0
		},
		awaited: func() string { return "the disk of " + string(w.node) + ", or the source of the image" },
	}
}

// stalled words the failure of work that hangs.
func (f *follower) stalled() string {
	return (&progress.Stalled{For: f.limit, Awaited: f.awaited()}).Error()
}

// follow is request for work that may last as long as it makes progress.
func (l *Leader) follow(s *scope, f *follower, mk func(Ref, time.Duration) Action, done func(Done)) *call {
	c := l.request(s, f.limit, f.limit, mk, done)
	c.work = f
	return c
}

// outlasted reports whether a try has failed only because its time ran out. Each hop of a tree takes a little of it.
func (c *call) outlasted(now time.Duration) bool {
	return c.work != nil && now-c.sent >= (c.late-slack-c.sent)/2
}

// extend moves the deadlines of a request after such a try.
func (c *call) extend(now time.Duration) {
	if c.waited += now - c.sent; c.tries > 0 {
		c.tries += now - c.sent // it was delivered
	}
	c.until = max(c.begun, c.work.moved()) + c.work.limit
}
