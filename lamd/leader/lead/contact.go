package lead

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// contacts tracks, for one term, which jobs may continue as far as their mpirun is concerned
// (mpirun --no-quorum abort). A minority cannot know whether the other nodes are dead, or have a
// majority and continue the job. So the test is reversed: such a job gets leases only while its
// mpirun is in contact with a leader that has a majority. An mpirun that has had no contact for
// long enough knows that no rank computes anywhere, and that none ever will again.
//
// A leader hands out a timestamped token (a word), and counts from that time once mpirun has echoed
// it. So a request that arrives late, after mpirun has given up, proves contact only for a time
// when mpirun was still there. Words of other terms prove nothing. Times are of CLOCK_BOOTTIME, so
// a pause of this daemon gives no job more time. Safe for concurrent use.
type contacts struct {
	term uint64
	now  func() time.Duration
	also func(job.ID) bool // what else has to allow it; nil: nothing

	mu   sync.Mutex // guards below
	last map[job.ID]time.Duration
	seen map[job.ID]time.Duration // since when this leader has counted, without any contact
	look time.Duration            // of endForsaken, the last one
}

func newContacts(term uint64) *contacts {
	return &contacts{term: term, now: bootTime, last: map[job.ID]time.Duration{}, seen: map[job.ID]time.Duration{}}
}

// bootTime is nodeapi.BootTime. Without that clock (Linux has it since 2.6.39) no job that
// needs its mpirun would get a lease.
func bootTime() time.Duration {
	ns, err := nodeapi.BootTime()
	if err != nil {
		return 0
	}
	return time.Duration(ns)
}

const (
	leaseOver = 5 * time.Second // ranks may compute for so long after the last lease that they could get, generously
	startOver = 2 * time.Minute // ... and those of a pod whose start was ordered before, which begin with one
)

// hear takes the word that mpirun received last, and returns the next one.
func (c *contacts) hear(j *scheduler.Job, said control.Word) control.Word {
	c.mu.Lock()
	defer c.mu.Unlock()
	if said.Term == c.term {
		c.last[j.ID] = max(c.last[j.ID], said.At)
	}
	w := control.Word{Term: c.term, At: c.now()}
	if e := j.Newest(); e != nil {
		w.Epoch = e.Epoch
	}
	if j.Spec.NoQuorum > 0 {
		w.Limit = j.Spec.NoQuorum + leaseOver
		if j.State == job.Starting {
			w.Limit += startOver
		}
	}
	return w
}

// may reports whether the ranks of a job may compute: it gets leases, new pods and new
// recoveries only then.
func (c *contacts) may(id job.ID, s *job.Spec) bool {
	if c.also != nil && !c.also(id) {
		return false
	}
	if s.NoQuorum == 0 {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	at, ok := c.last[id]
	return ok && c.now()-at <= s.NoQuorum
}

// errAway holds up what must wait for a job's mpirun, or its shared directory. The conductor
// asks again.
var errAway = apierror.New(apierror.Unavailable, "the job's mpirun is out of contact (--no-quorum abort), or a directory with its checkpoints")

// wake is called at every check of the jobs. If the machine slept, mpirun may have slept
// too, so each job's timeout restarts.
func (c *contacts) wake() {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if now-c.look > 5*contactLook {
		clear(c.seen)
	}
	c.look = now
}

// over reports whether a job has been without its mpirun for too long. A suspended job
// waits, and its timeout restarts afterwards: Ctrl-Z stops mpirun as well.
func (c *contacts) over(j *scheduler.Job) bool {
	return j.Spec.NoQuorum > 0 && c.alone(j) > j.Spec.NoQuorum && !j.State.Final()
}

// alone returns for how long a job has been without its mpirun, as far as this leader knows.
func (c *contacts) alone(j *scheduler.Job) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if _, ok := c.seen[j.ID]; !ok || j.Suspended {
		c.seen[j.ID] = now
	}
	return now - max(c.seen[j.ID], c.last[j.ID])
}

// Awaited reports whether the mpirun of a job may still wait for it: if so, the message
// that mpirun prints when it gives up must stay true.
func (l *Lead) Awaited(j *scheduler.Job) bool {
	if j.Spec.NoQuorum == 0 {
		return false
	}
	t := l.term()
	return t == nil || t.contacts.alone(j) <= j.Spec.NoQuorum+leaseOver+contactLook
}

// Contact takes the word that the mpirun of a job received last, and returns the next one,
// once a majority has confirmed this leader.
//
// Expected errors: nodeapi.ErrNotLeading.
func (l *Lead) Contact(ctx context.Context, j *scheduler.Job, said control.Word) (control.Word, error) {
	t := l.term()
	if t == nil || l.confirm(ctx) != nil {
		return control.Word{}, nodeapi.ErrNotLeading
	}
	return t.contacts.hear(j, said), nil
}

// contactLook is how often jobs without their mpirun are looked for.
const contactLook = time.Second

// endForsaken ends jobs whose mpirun has been out of contact for too long, until ctx ends.
func (l *Lead) endForsaken(ctx context.Context, c *contacts) {
	for ctx.Err() == nil {
		c.wake()
		st := l.cfg.Scheduler.State()
		for _, id := range st.JobIDs() {
			if j := st.Jobs[id]; c.over(j) {
				err := l.Apply(ctx, scheduler.Command{End: forsaken(j)})
				if err != nil && apierror.CodeOf(err) != apierror.Stale { // it ends or recovers just now
					l.cfg.Log.Warn().Err(err).Uint64("job", uint64(id)).Msg("job without its mpirun not ended")
				}
			}
		}
		wait.Sleep(ctx, wait.UntilTick(contactLook))
	}
}

func forsaken(j *scheduler.Job) *scheduler.End {
	e := &scheduler.End{
		Job: j.ID, Incarnation: j.Incarnation, Code: job.ExitNoNodes,
		Reason: fmt.Sprintf("its mpirun had no contact with a majority of the cluster for %v (--no-quorum abort)", j.Spec.NoQuorum),
	}
	if j.Whole() != nil {
		e.Code = job.ExitCheckpoint
	}
	e.Keep = j.Newest() != nil // holders may come back
	return e
}
