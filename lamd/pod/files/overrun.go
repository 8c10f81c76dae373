package files

import (
	"context"
	"errors"
	"sync"
	"time"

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
	looked chan struct{} // closed when the look after the last run is over; nil before the first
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
			if !ran || !f.cfg.Spec.Undoes() {
				return
			}
			if err := f.lookBack(context.WithoutCancel(ctx), why, playing); err != nil && !errors.Is(err, witness.ErrNone) {
				f.cfg.Log.Error().Err(err).Msg("not known whether ranks wrote to files after these went back")
			}
		}()
	}
	return h.looked
}

// GoOn is called before the ranks continue.
func (f *Files) GoOn(why Halt) {
	f.halts.mu.Lock()
	defer f.halts.mu.Unlock()
	f.halts.why &^= why
}

// heldUp is how long a look takes at least when its file server was out of reach, and not only slow.
const heldUp = time.Second

// lookBack finds out whether the ranks were stopped too late. A playback that is there already
// shows that, with one exception: the ranks' writes had arrived in time, and only the look was held
// up. The clock alone shows nothing, as that of a paused virtual machine stands still.
func (f *Files) lookBack(ctx context.Context, why Halt, playing bool) error {
	if playing {
		_ = f.tell(ctx, witness.Order{Op: witness.Stop}) // logged; the look waits for the playback's end
	}
	inTime := false
	if why == ByLease { // other pods may soon put back what was written here
		inTime = f.Flush(ctx) == nil && !f.cfg.Overdue()
	}
	asked := time.Now()
	a, err := f.cfg.Witness(ctx, witness.Order{Op: witness.Overtaken})
	if err != nil || !a.Overtaken || inTime && time.Since(asked) >= heldUp {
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
)

// Watch calls Check from time to time, until ctx ends. Only pods that replace others need it: they
// share their files with those.
func (f *Files) Watch(ctx context.Context) error {
	if !f.cfg.Spec.Undoes() || !f.cfg.Replaces {
		return nil
	}
	tick := time.NewTicker(overrunEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			f.Check(ctx)
		}
	}
}

// reports remembers the overruns that were passed on since the last playback.
type reports struct {
	mu   sync.Mutex // held during a look, so that a second look does not return before the first has told
	told map[string]bool
}

// Check passes on the reports of ranks that were stopped too late, each once after every recovery.
// It does nothing before the first recovery, nor during one: its playback may undo them.
func (f *Files) Check(ctx context.Context) {
	f.reports.mu.Lock()
	defer f.reports.mu.Unlock()
	if f.reports.told == nil || f.halted(ByRecovery|ByEnd) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, overrunMax)
	defer cancel()
	a, err := f.cfg.Witness(ctx, witness.Order{Op: witness.Overruns})
	if err != nil && !errors.Is(err, witness.ErrNone) {
		f.cfg.Log.Warn().Err(err).Msg("not known whether a replaced node has written to files")
	}
	for _, o := range a.Overruns {
		if !f.reports.told[o.ID] && !f.halted(ByRecovery) {
			f.reports.told[o.ID] = true
			f.cfg.Overrun(o)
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
