package images

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/api/apierror"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/peer/nodeapi"
	"github.com/lampause/lampause/scheduler"
)

// heldFor is how long ranks may compute after their job's last heartbeat in its shared
// directory. Other clusters wait longer (silentFor), by more than any lease.
const heldFor = silentFor - 15*time.Second

// beats records the heartbeats that this node, as the leader of a term, has written to
// shared directories. Times are of CLOCK_BOOTTIME.
type beats struct {
	mu    sync.Mutex // guards below
	term  uint64
	heard map[life]time.Duration // start time of the newest successful beat
	begun map[life]time.Duration
	busy  map[life]bool
}

// life is one run of a job: the beats of one life do not count for the next.
type life struct {
	job job.ID
	key string // scheduler.Job.Life
}

func lifeOf(j *scheduler.Job) life { return life{j.ID, j.Life} }

func now() time.Duration {
	ns, err := nodeapi.BootTime()
	if err != nil { // Linux has that clock since 2.6.39
		return 0
	}
	return time.Duration(ns)
}

// of forgets the beats of other terms. The caller holds mu.
func (b *beats) of(term uint64) {
	if b.term != term || b.heard == nil {
		b.term, b.heard, b.begun = term, map[life]time.Duration{}, map[life]time.Duration{}
	}
	if b.busy == nil {
		b.busy = map[life]bool{}
	}
}

// due returns whether a beat of a job is to begin now, and notes when it does.
func (b *beats) due(term uint64, l life) (at time.Duration, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.of(term)
	at, known := b.begun[l]
	if b.busy[l] || known && now()-at < beatEvery {
		return 0, false
	}
	at = now()
	b.busy[l], b.begun[l] = true, at
	return at, true
}

// done counts a beat that was begun at a time, unless the job was released since.
func (b *beats) done(term uint64, l life, at time.Duration, heard bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.busy, l)
	if heard && b.term == term && b.begun[l] == at {
		b.heard[l] = at
	}
}

// claimed counts the claim of a directory, which is a beat.
func (b *beats) claimed(term uint64, l life, at time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.of(term)
	b.heard[l] = max(b.heard[l], at)
}

// released keeps the ranks of a job stopped until the next beat, and postpones that beat.
func (b *beats) released(l life) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.begun != nil {
		b.begun[l] = now()
		delete(b.heard, l)
	}
}

// bound reports whether other clusters could restart a job, so that its ranks compute only
// while those clusters can see its beats.
func bound(j *scheduler.Job) bool {
	return j.Shared != nil && !j.Shared.Over
}

// May reports whether the ranks of a job may compute as far as other clusters are concerned.
func (s *Stores) May(id job.ID) bool {
	j := s.State().Jobs[id]
	if j == nil || !bound(j) {
		return true
	}
	s.beats.mu.Lock()
	defer s.beats.mu.Unlock()
	at, ok := s.beats.heard[lifeOf(j)]
	return ok && now()-at < heldFor
}

// Beat writes heartbeats to the shared directories of running jobs, repeatedly until ctx
// ends, while this node leads.
func (s *Stores) Beat(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	for s.awaitBeat(ctx) {
		term, leads := s.Term()
		if !leads {
			continue
		}
		for _, j := range s.State().Jobs {
			if !bound(j) {
				continue
			}
			if at, due := s.beats.due(term, lifeOf(j)); due {
				all.Go(func() { // a hung file server must not delay other jobs
					err := s.beat(ctx, j)
					s.beats.done(term, lifeOf(j), at, err == nil)
					s.tell(ctx, lifeOf(j), err)
				})
			}
		}
	}
	return ctx.Err()
}

// awaitBeat waits until a heartbeat may be due. It returns false if ctx ends first.
func (s *Stores) awaitBeat(ctx context.Context) bool {
	if st := s.State(); s.News != nil && !slices.ContainsFunc(slices.Collect(maps.Values(st.Jobs)), bound) {
		return wait.For(ctx, s.News(st.Index))
	}
	return wait.Sleep(ctx, wait.UntilTick(nodeapi.LeaseRenew))
}

// beat records once that a job runs, or that none of its ranks runs any more. A job that has
// continued elsewhere is ended here. A job whose directory was removed is no longer bound to it.
func (s *Stores) beat(ctx context.Context, j *scheduler.Job) error {
	ctx, cancel := context.WithTimeout(ctx, 3*beatMax)
	defer cancel()
	r := sharedRequest(nodeapi.SharedBeat, j.Shared.Dir, j)
	r.Next = follows(j)
	out, err := s.do(ctx, s.near(j), beatMax, r)
	switch {
	case apierror.CodeOf(err) == apierror.NoSuch:
		s.Log.Warn().Err(err).Uint64("job", uint64(j.ID)).Msg("the job is stored nowhere else any more")
		return s.Apply(ctx, scheduler.Command{Store: &scheduler.Store{Job: j.ID, Life: j.Life, Was: j.Shared}})
	case apierror.CodeOf(err) == apierror.Busy:
		s.beats.released(lifeOf(j))
		return err
	case err != nil:
		return err
	case out.Taken && !j.State.Final():
		return s.Apply(ctx, scheduler.Command{End: &scheduler.End{
			Job: j.ID, Life: j.Life, Code: job.ExitCheckpoint, Reason: fmt.Sprintf("it was restarted from %s in another cluster, and goes on there", j.Shared.Dir),
		}})
	case j.Retired:
		in := *j.Shared
		in.Over = true
		return s.Apply(ctx, scheduler.Command{Store: &scheduler.Store{Job: j.ID, Life: j.Life, Was: j.Shared, In: &in}})
	}
	return nil
}

// follows returns the state that a shared directory records after a job's life, "" while
// the job may have ranks that another cluster could continue.
func follows(j *scheduler.Job) string {
	switch {
	case j.Finished() && j.Spec.BatchJob == "":
		return finished
	case j.Retired:
		return ended
	}
	return ""
}

// tell notifies the user when the job's ranks are stopped, and when they resume.
func (s *Stores) tell(ctx context.Context, of life, err error) {
	id := of.job
	j := s.State().Jobs[id]
	if j == nil || lifeOf(j) != of || j.Shared == nil || j.State.Final() || (err == nil) == (j.Shared.Silent == "") || s.May(id) != (err == nil) {
		return
	}
	in := *j.Shared
	in.Silent = ""
	if err != nil {
		in.Silent = fmt.Sprintf("its ranks stand still until %s can be written again, as another cluster could restart it from there: %v", in.Dir, err)
	}
	if err := s.Apply(ctx, scheduler.Command{Store: &scheduler.Store{Job: id, Life: j.Life, Was: j.Shared, In: &in}}); err != nil {
		s.Log.Warn().Err(err).Uint64("job", uint64(id)).Str("silent", in.Silent).Msg("the user was not told")
	}
}

// Release records in a shared directory that the job's life is over, or about to be. If the
// life goes on after all, the next beat says so.
func (s *Stores) Release(ctx context.Context, dir string, j *scheduler.Job, over bool) error {
	s.beats.released(lifeOf(j))
	r := sharedRequest(nodeapi.SharedBeat, dir, j)
	if r.Next = follows(j); r.Next == "" {
		r.Next = ending
	}
	if over && r.Next == ending {
		r.Next = ended
	}
	_, err := s.do(ctx, s.near(j), beatMax, r)
	if apierror.CodeOf(err) == apierror.Busy { // another life is about to begin anyway
		return nil
	}
	return err
}

// Take begins the next life of a job in a shared directory: no other cluster runs it then. former is a life
// that is known to be over. j.Life is the life of the images, "" for the images in the directory.
//
// Expected errors: apierror.Busy when another life is running, or has run since;
// apierror.NoSuch without the directory; other *apierror.Error.
func (s *Stores) Take(ctx context.Context, dir string, j *scheduler.Job, next, former string) error {
	r := sharedRequest(nodeapi.SharedTake, dir, j)
	r.Life, r.Of, r.Former = next, j.Life, former
	_, err := s.do(ctx, s.near(j), silentFor+claimMax, r)
	return err
}

// GiveBack undoes what a Take did, because the restart was refused: a life that was out of
// touch may go on.
func (s *Stores) GiveBack(ctx context.Context, dir string, j *scheduler.Job, next string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*beatMax)
	defer cancel()
	r := sharedRequest(nodeapi.SharedBeat, dir, j)
	r.Life, r.Next = next, refused
	_, err := s.do(ctx, s.near(j), beatMax, r)
	return err
}

// near lists the living nodes. This node comes first, as it is certainly alive, followed by
// the nodes with pods of the job, which see its directory.
func (s *Stores) near(j *scheduler.Job) []job.NodeID {
	rank := map[job.NodeID]int{s.Self: -2}
	for _, p := range j.Pods {
		rank[p.Node] = min(rank[p.Node], -1)
	}
	all := slices.Clone(s.Nodes())
	slices.SortStableFunc(all, func(a, b job.NodeID) int { return rank[a] - rank[b] })
	return all
}

func sharedRequest(op nodeapi.SharedOp, dir string, j *scheduler.Job) nodeapi.SharedRequest {
	s := &j.Spec
	r := nodeapi.SharedRequest{
		Op: op, Dir: dir, Owner: nodeapi.Owner{UID: s.UID, GID: s.GID, Groups: s.Groups}, Key: j.Key, Life: j.Life, Job: j.ID,
		Size: sizeOf(j.Newest()), Yield: j.Recovery == nil, // a recovery may need an older epoch
	}
	if in := j.Shared; in != nil && in.Dir == dir {
		r.Keep, r.FS = in.Epochs, in.FS
	}
	return r
}
