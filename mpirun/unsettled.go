package mpirun

import (
	"errors"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/job"
)

// settleWait is how long a replay may put off the checkpoints of a batch job. It has a limit because
// a program need not print again what it printed before a rollback.
const settleWait = 2 * time.Minute

var errReplaying = errors.New("the program has not caught up with its output from before a recovery yet")

// unsettled are the streams in which no offset tells what has been printed, because their replay may
// differ from the first run. It is safe for concurrent use.
type unsettled struct {
	mu      sync.Mutex
	streams map[control.Stream]replayed
	known   map[control.Stream]job.Incarnation // the rollbacks up to this one are accounted for
}

type replayed struct {
	since   time.Time
	printed int64 // everything below has been printed, and some of what follows
}

// set records whether a stream is unsettled.
func (u *unsettled) set(name control.Stream, is bool, printed int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !is {
		delete(u.streams, name)
		return
	}
	s, known := u.streams[name]
	if !known {
		s.since = time.Now()
	}
	if s.printed = printed; u.streams == nil {
		u.streams = map[control.Stream]replayed{}
	}
	u.streams[name] = s
}

// took records that a frame of incarnation gen has had its effect. The frames that announce rollbacks come first.
func (u *unsettled) took(name control.Stream, gen job.Incarnation) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.known == nil {
		u.known = map[control.Stream]job.Incarnation{}
	}
	u.known[name] = max(u.known[name], gen)
}

// knows reports whether all streams of a job have had a frame of incarnation inc, or of a later one.
func (u *unsettled) knows(ranks int, inc job.Incarnation) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for r := range job.Rank(ranks) {
		if min(u.known[control.Stream{Rank: r, FD: 1}], u.known[control.Stream{Rank: r, FD: 2}]) < inc {
			return false
		}
	}
	return true
}

// lower moves positions back so that a client that starts there loses no line. Standard error is not
// waited for: it has the complaints about the lost node, which do not come again. repeats says, by
// descriptor, that such a client may print lines a second time.
//
// Expected errors: errReplaying.
func (u *unsettled) lower(c control.Cursor) (repeats [3]bool, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for name, s := range u.streams {
		if name.FD == 1 && time.Since(s.since) < settleWait {
			return [3]bool{}, errReplaying
		}
		c[name] = min(c[name], s.printed)
		repeats[name.FD] = true
	}
	return repeats, nil
}
