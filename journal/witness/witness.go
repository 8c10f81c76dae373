package witness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/intercept/view/stat"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/internal/files/unmapped"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Witness lives in the init of a pid namespace. The zero value covers no files yet.
type Witness struct {
	// Redirect, unless nil, returns the address that bind(2) or connect(2) takes in the place of at.
	Redirect func(at netip.AddrPort, connects bool) netip.AddrPort
	// Masked are directories of lampause that look empty to the processes. All three are set before Open.
	Masked []string
	Kept   Kept

	layer    intercept.Layer
	network  socketCalls
	status   stat.Handler
	unmapped bool // there is a server for package ids

	files   *journal.Journal // nil before Open, and without a journal
	reads   bool             // opens for reading are announced, too
	eager   bool             // Order.Detached
	outside seen
	watched watched
	relayed []string // as in Order
	relay   string
	scratch *scratchdir.Names // nil if they are not recorded
	pending pendingCalls
	seen    map[int32]onSeen // by the number of the call
	moving  moving

	looking sync.Mutex // for overruns: a file server that hangs takes one thread, however often it is asked

	stop context.CancelFunc // ends the newest Back; only Handle itself uses it, never what it returns
}

// Handle answers a question of Ask; it is a pid1.Handler.
func (w *Witness) Handle(question []byte) func() ([]byte, error) {
	var o Order
	err := json.Unmarshal(question, &o)
	var a Answer
	done := true
	switch {
	case err != nil, o.Op == Stop:
	case o.Op == Open:
		err = w.open(o)
	case o.Op == Intercept:
		err = w.prepareShow(o.Identities)
	case o.Op == WatchUDP:
		err = watchUDP(w, o.Numbers)
	case o.Op == Show:
		a, err = w.show(o.Identities)
	case o.Op == Histories && w.network.handler != nil && w.layer.Active():
		a.Histories = w.network.handler.Histories.Fetch(o.Sockets)
	case o.Op == Swap && w.layer.Active():
		a.Swapped, err = w.layer.Swap()
	case o.Op == Take && w.layer.Active():
		err = w.layer.Take(o.Listeners)
	default:
		done = false
	}
	ctx, stop := context.WithCancel(context.Background()) // no timeout: the asker may have given up
	switch {
	case o.Op == Back:
		w.stop = stop
	case o.Op == Stop && w.stop != nil:
		w.stop()
	}
	return func() ([]byte, error) {
		defer stop()
		if o.Op == Progress {
			a.Progress, a.Awaited = progress.Count(), progress.Awaited()
		} else if !done {
			a, err = w.do(ctx, o)
		}
		return answered(a, err)
	}
}

// open covers the directories and lets the calls of everything that this thread starts be
// announced. If they cannot be covered, only the calls of the other handlers are.
//
// Expected errors: ErrNone, with the reason; statefile.ErrNewer, and the program must not run.
func (w *Witness) open(o Order) error {
	if w.layer.Active() {
		return errors.New("files: opened twice")
	}
	w.unmapped = unmapped.Served()
	j, err := journal.Open(journal.Config{
		Dirs: o.Dirs, Key: o.Key, Exempt: o.Exempt, AsideLimit: o.AsideLimit, LogOverlays: true,
		Follow: true, Alone: !o.Shared, Largest: math.MaxInt64,
	})
	switch {
	case errors.Is(err, statefile.ErrNewer):
		return err
	case err != nil:
		if w.unmapped || w.Redirect != nil {
			_ = w.intercept(nil, func() {}) // where listeners are forbidden, programs run without one
		}
		return fmt.Errorf("%w: %w", ErrNone, err)
	}
	j.WatchCloses(func() []journal.Writer { return allWriters() })
	w.reads = o.Reads || len(o.Watched)+len(o.Relayed) > 0 || o.Shared && j.CachesNames()
	w.relayed, w.relay, w.eager = o.Relayed, o.Relay, o.Detached
	w.watched.set(o.Watched)
	w.seen, w.moving.last = callsOnSeen(), map[int]move{}
	err = w.intercept(fileHandler{w}, func() {
		w.files = j
		if o.Scope != nil {
			w.scratch = scratchdir.NewNames(*o.Scope, o.Dirs[0])
			j.TrackScratch(w.scratch)
		}
	})
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNone, errors.Join(err, j.Close()))
	}
	return nil
}

// do carries out an order for an open journal.
func (w *Witness) do(ctx context.Context, o Order) (a Answer, err error) {
	if w.files == nil {
		return a, fmt.Errorf("%w: nobody asked for it", ErrNone)
	}
	switch o.Op {
	case Scratch:
		a.Scratch = w.scratchOrder(o)
	case Begin:
		if w.scratch != nil {
			w.scratch.Checkpoint()
		}
		a.Notes, err = w.files.Begin(ctx, o.Epoch, o.Oldest, w.writers(o.Writers))
		w.pending.forget()
		a.Wrote, a.Written = w.files.Wrote(0), w.files.TakeOutside()
		var unseen []string
		a.Outside, unseen = w.outside.take()
		a.Notes = slices.Concat(a.Notes, unseen, w.layer.TakeNotes())
		w.omitScratch(&a)
	case Plan:
		a.Filters = w.plan(tooLarge(w, o.Writers))
	case Replan:
		wanted := reliedOn(w)
		a.Filters, a.Unwatched = w.plan(wanted), len(wanted) > 0
	case Save:
		err = saveUnwatched(w)
	case Start:
		if err := w.files.Start(ctx); err != nil {
			w.outside.add(&w.outside.unseen, err.Error())
		}
	case Drop:
		err = w.files.Drop(o.Epoch)
	case Flush:
		if err = w.files.Flush(ctx, allWriters); err == nil {
			w.files.Suspect(w.unseen)
		}
	case Back:
		a.Wrote = w.files.Wrote(o.Epoch)
		a.Findings, err = w.files.RollBack(ctx, o.Epoch, o.Claim, o.OnConflict)
		a.Notes = job.Texts(a.Findings)
		a.Settled, a.Scratch = w.files.Settled(), scratchdir.Encode(w.files.ChangedScratch())
		_, unseen := w.outside.take()
		a.Notes = append(a.Notes, unseen...)
	case Refresh:
		err = w.files.Refresh(func() []string { return heldDirs("/proc") })
	case Overtaken:
		a.Overtaken, err = w.files.Overtaken()
	case Confess:
		if err = w.files.Flush(ctx, allWriters); err == nil {
			err = w.files.Confess(o.Node, allWriters(), o.Playing)
		}
	case Overruns:
		if !w.looking.TryLock() {
			return a, errors.New("files: the file server has not answered the last look yet")
		}
		defer w.looking.Unlock()
		a.Overruns, err = w.files.Overruns()
	case Loss:
		a.Loss = awaitLoss(ctx, w.files, o.Known)
	case Watch:
		w.watched.set(o.Watched)
	case Opened:
		a.Opened = w.watched.list()
	case End:
		err = w.files.End()
	default:
		err = fmt.Errorf("unknown order %q", o.Op)
	}
	if err != nil {
		err = fmt.Errorf("files: %s: %w", o.Op, err)
	}
	return a, err
}

// lossMax bounds the wait for a loss, as the asker may have given up.
const lossMax = 10 * time.Second

// awaitLoss returns the newest loss; see Order.Known.
func awaitLoss(ctx context.Context, j *journal.Journal, known *job.JournalLoss) job.JournalLoss {
	limit := lossMax
	if known == nil {
		known, limit = &job.JournalLoss{}, 0
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return j.AwaitLoss(ctx, *known)
}
