package lead

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/scheduler"
	"github.com/lampause/lampause/scheduler/conduct"
)

// unsaved knows for how long each running job has computed without a checkpoint. Every node
// measures this by its own clock, from when it saw the entries of the log: it may be the next
// leader, and the times in the log come from other clocks. It is safe for concurrent use.
type unsaved struct {
	mu   sync.Mutex // guards below
	jobs map[job.ID]stretch
}

// stretch is the run of a job from its start, a recovery or a commit on.
type stretch struct {
	incarnation job.Incarnation
	epoch       job.Epoch // the newest that is committed; 0 for none
	since       time.Time
}

// Saw records a state of the log that has just reached this node, whether it leads or not.
func (l *Lead) Saw(st *scheduler.State) { l.unsaved.saw(st) }

func (u *unsaved) saw(st *scheduler.State) {
	u.mu.Lock()
	defer u.mu.Unlock()
	jobs := map[job.ID]stretch{}
	for id, j := range st.Jobs {
		if j.State.Final() || j.State == job.Starting || j.State == job.Recovering {
			continue
		}
		s := stretch{incarnation: j.Incarnation, since: time.Now()}
		if e := j.Newest(); e != nil {
			s.epoch = e.Epoch
		}
		if was, known := u.jobs[id]; known && was.incarnation == s.incarnation && was.epoch == s.epoch {
			s = was
		}
		jobs[id] = s
	}
	u.jobs = jobs
}

// events returns these times as events for a conductor whose term begins.
func (u *unsaved) events() []conduct.Event {
	u.mu.Lock()
	defer u.mu.Unlock()
	var out []conduct.Event
	for _, id := range slices.Sorted(maps.Keys(u.jobs)) {
		s := u.jobs[id]
		out = append(out, conduct.Unsaved{Job: id, Incarnation: s.incarnation, Epoch: s.epoch, For: time.Since(s.since)})
	}
	return out
}
