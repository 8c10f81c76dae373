package files

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/witness"
)

// Halt is a reason for which the ranks of a pod do not write.
type Halt int

// The reasons.
const (
	ByLease    Halt = 1 << iota // it has run out
	ByRecovery                  // until the release
	ByEnd                       // the pod is about to be killed
)

// halts tracks whether the ranks run, so that every run is followed by one look at the journals.
type halts struct {
	mu     sync.Mutex
	why    Halt
	looked chan struct{} // closed when the look after the last run is over; nil before it has begun
}

// Stopped is called once the ranks are stopped. If they ran until now although their files were
// rolled back for other ranks, it leaves a report that the pods of those will find. The channel is
// closed when that is settled, which takes as long as the file servers do.
func (f *Files) Stopped(ctx context.Context, why Halt) <-chan struct{} {
	h := &f.halts
	h.mu.Lock()
	defer h.mu.Unlock()
	playing := f.playing.Load() && why == ByEnd || f.lapsed.Swap(false) // a playback writes, too
	ran := h.why == 0 || playing
	if h.why |= why; ran || h.looked == nil {
		looked := make(chan struct{})
		h.looked = looked
		go func() { // ends with pod-init, if not before
			defer close(looked)
			if !f.cfg.Spec.Undoes() {
				return
			}
			var err error
			if ran {
				err = f.lookBack(context.WithoutCancel(ctx), why, playing)
			}
			f.settle(looked, err)
		}()
	}
	return h.looked
}

// settle leaves the outcome of a look for lamd, unless the ranks have run since. The pod of a failed look
// stays unsettled, and lamd tells the leader.
func (f *Files) settle(look chan struct{}, err error) {
	f.halts.mu.Lock()
	defer f.halts.mu.Unlock()
	if f.halts.looked != look {
		return
	}
	if err == nil || errors.Is(err, witness.ErrNone) {
		err = os.WriteFile(f.cfg.Settled, nil, 0o600)
	}
	if err != nil {
		f.cfg.Log.Error().Err(err).Msg("not known whether ranks wrote to files after these went back")
	}
}

// Gone is called instead of Stopped when pod-init has died, and the ranks with it. Nobody can look any
// more, so the lease decides, unless a look was begun because the pod may have been replaced. The look of a
// recovery is routine.
func (f *Files) Gone() {
	f.halts.mu.Lock()
	defer f.halts.mu.Unlock()
	if (f.halts.looked == nil || f.halts.why == ByRecovery) && !f.cfg.Overdue() {
		_ = os.WriteFile(f.cfg.Settled, nil, 0o600) // else lamd goes by its own clock
	}
}

// GoOn is called before the ranks continue.
//
// Expected errors: those of the file system; the ranks must not continue then.
func (f *Files) GoOn(why Halt) error {
	f.halts.mu.Lock()
	defer f.halts.mu.Unlock()
	if f.halts.why &^= why; f.halts.why != 0 {
		return nil
	}
	return f.unsettle()
}

// play is called before a playback, which writes like a rank.
func (f *Files) play() error {
	f.halts.mu.Lock()
	defer f.halts.mu.Unlock()
	return f.unsettle()
}

// unsettle voids the last look. Precondition: halts.mu is held.
func (f *Files) unsettle() error {
	f.halts.looked = nil
	if _, err := os.Lstat(f.cfg.Settled); errors.Is(err, fs.ErrNotExist) { // a read-only disk refuses to remove even that
		return nil
	}
	return os.Remove(f.cfg.Settled)
}

// heldUp is how long a look takes at least when its file server was out of reach, and not only slow.
const heldUp = time.Second

// lookBack finds out whether the ranks were stopped too late. A playback that is there already
// shows that, with one exception: the ranks' writes had arrived in time, and only the look was held
// up. The clock alone shows nothing, as that of a paused virtual machine stands still.
func (f *Files) lookBack(ctx context.Context, why Halt, playing bool) error {
	if playing {
		_, err := f.cfg.Witness(ctx, witness.Order{Op: witness.Stop})
		_ = f.logged("stop", err) // the look waits for the playback's end
	}
	inTime := false
	if why == ByLease { // other pods may soon put back what was written here
		inTime = f.Flush(ctx) == nil && !f.cfg.Overdue()
	}
	asked := time.Now()
	a, err := f.cfg.Witness(ctx, witness.Order{Op: witness.Overtaken})
	if inTime && time.Since(asked) >= heldUp {
		return nil
	}
	if err != nil || !a.Overtaken {
		return err
	}
	f.cfg.Log.Warn().Msg("ranks ran after their files had gone back; leaving a report")
	_, err = f.cfg.Witness(ctx, witness.Order{Op: witness.Confess, Node: f.cfg.Node, Playing: playing})
	return err
}

const (
	// overrunEvery is how often a pod that replaces another looks for reports.
	overrunEvery = time.Second
	// overrunMax bounds a look. A file server that does not answer takes no late writes either.
	overrunMax = 2 * time.Second
	// lastMax is how long the last look of a pod is tried again.
	lastMax = 30 * time.Second
)

// Watch calls Check from time to time, until ctx ends. Only pods that replace others need it: they
// share their files with those.
func (f *Files) Watch(ctx context.Context) error {
	if !f.cfg.Spec.Undoes() || !f.cfg.Replaces {
		return nil
	}
	for range wait.AlignedTicks(ctx, overrunEvery) {
		_ = f.Check(ctx) // logged; CheckLast insists
	}
	return ctx.Err()
}

// reports remembers the overruns that were passed on since the last playback.
type reports struct {
	mu   sync.Mutex // held during a look, so that a second look does not return before the first has told
	told map[string]bool
}

// Check passes on the reports of ranks that were stopped too late, each once after every recovery.
// It does nothing before the first recovery, nor during one: its playback may undo them.
//
// Expected errors: those of Config.Witness.
func (f *Files) Check(ctx context.Context) error {
	f.reports.mu.Lock()
	defer f.reports.mu.Unlock()
	if f.reports.told == nil || f.halted(ByRecovery|ByEnd) {
		return nil
	}
	ctx, cancel := wait.WithTimeout(ctx, overrunMax)
	defer cancel()
	a, err := f.cfg.Witness(ctx, witness.Order{Op: witness.Overruns})
	if errors.Is(err, witness.ErrNone) {
		return nil
	}
	if err != nil {
		f.cfg.Log.Warn().Err(err).Msg("not known whether a replaced node has written to files")
	}
	for _, o := range a.Overruns {
		if !f.reports.told[o.ID] && !f.halted(ByRecovery) {
			f.reports.told[o.ID] = true
			f.cfg.Overrun(o)
		}
	}
	return err
}

// CheckLast is Check before the exit with which the job may end. A look that fails is not taken for one
// that found nothing: it is tried again, and in the end the leader is told of the failure.
//
// Expected errors: gone, which is how Config.Witness says that pod-init has died; the leader is not told.
func (f *Files) CheckLast(ctx context.Context, gone error) error {
	for begin := time.Now(); ; time.Sleep(overrunEvery) {
		err := f.Check(ctx)
		if err == nil || errors.Is(err, gone) {
			return err
		}
		if time.Since(begin) >= lastMax {
			why := fmt.Sprintf("%s could not look for its report: %v", f.cfg.Node, err)
			f.cfg.Overrun(job.Overrun{ID: "unread", Dir: f.cfg.Spec.FilesDirs[0], Unread: why})
			return nil
		}
	}
}

// forget has every report passed on again, as a recovery voids the events before it.
func (r *reports) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.told = map[string]bool{}
}

func (f *Files) halted(why Halt) bool {
	f.halts.mu.Lock()
	defer f.halts.mu.Unlock()
	return f.halts.why&why != 0
}
