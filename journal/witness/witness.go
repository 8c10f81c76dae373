package witness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// Witness lives in the init of a pid namespace. Its exported fields are set before Open.
type Witness struct {
	Layer *intercept.Layer
	// Intercept starts Layer, with files as its last handler; that is nil if there is no journal. Unless that fails, it
	// calls installed before the first answer.
	Intercept func(files intercept.Handler, installed func()) error
	// Masked are directories of lampause that look empty to the processes.
	Masked []string
	Kept   Kept

	files       *journal.Journal // nil before Open, and without a journal
	revalidates bool             // an open for reading may find a file that another node has replaced
	eager       bool             // Order.Detached
	outside     seen
	changed     changedInputs
	relay       relay
	scratch     *scratchdir.Names // nil if they are not recorded
	pending     pendingCalls
	seen        map[int32]onSeen // by the number of the call
	moving      moving
	seeks       seeks

	looking sync.Mutex // for overruns: a file server that hangs takes one thread, however often it is asked

	stop context.CancelFunc // ends the newest Back; only Handle itself uses it, never what it returns
}

// Configure adds to the configuration of Layer what the witness needs of all calls.
func (w *Witness) Configure(cfg *intercept.Config) {
	cfg.Watch, cfg.NewCall = seenRules, w.pending.finish
	cfg.Report = w.reportDoubt
}

// reportDoubt tells the user of a call that may not be rolled back: at the next epoch, or at a rollback, even after a crash.
func (w *Witness) reportDoubt(err error) {
	if w.outside.add(&w.outside.unseen, err.Error()) && w.files != nil {
		w.files.NoteDoubt(err.Error())
	}
}

// Journal returns the journal, once IsOpen.
func (w *Witness) Journal() *journal.Journal { return w.files }

// IsOpen reports whether there is a journal.
func (w *Witness) IsOpen() bool { return w.files != nil }

// Handle answers a question of Ask; it is a pid1.Handler.
func (w *Witness) Handle(question []byte) func() ([]byte, error) {
	var o Order
	err := json.Unmarshal(question, &o)
	var a Answer
	done := err != nil || o.Op == Stop || o.Op == Open
	if err == nil && o.Op == Open {
		err = w.open(o)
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
// announced.
//
// Expected errors: ErrNone, with the reason; statefile.ErrNewer, and the program must not run.
func (w *Witness) open(o Order) error {
	if w.Layer.Active() {
		return errors.New("files: opened twice")
	}
	j, err := journal.Open(journal.Config{
		Dirs: o.Dirs, Key: o.Key, Exempt: o.Exempt, AsideLimit: o.AsideLimit, LogOverlays: true,
		Follow: true, Alone: !o.Shared, ImageDevice: o.ImageDevice, Largest: math.MaxInt64,
	})
	switch {
	case errors.Is(err, statefile.ErrNewer):
		return err
	case err != nil:
		_ = w.Intercept(nil, func() {}) // where listeners are forbidden, programs run without one
		return fmt.Errorf("%w: %w", ErrNone, err)
	}
	j.WatchCloses(func() []journal.Writer { return allWriters() })
	w.revalidates = o.Shared && j.CachesNames()
	w.relay, w.eager = relay{o.Relayed, o.Relay}, o.Detached
	w.seen, w.moving.last = callsOnSeen(), map[int]move{}
	err = w.Intercept(fileHandler{w}, func() {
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
		a.Notes, err = w.files.Begin(ctx, o.Epoch, o.Oldest, w.seeks.markUpdates(w.writers(o.Writers), w.Layer.Outdated()))
		w.pending.forget()
		a.Wrote, a.Written = w.files.Wrote(0), w.files.TakeOutside()
		var unseen []string
		a.Outside, unseen = w.outside.take()
		a.Notes = slices.Concat(a.Notes, unseen, w.Layer.TakeNotes())
		w.omitScratch(&a)
	case Plan:
		w.seeks.plan(w.files, w.writers(o.Writers))
		a.Filters = w.plan(tooLarge(w, o.Writers))
	case Replan:
		wanted, seeks := reliedOn(w)
		w.seeks.wanted.CompareAndSwap(false, len(seeks) > 0)
		a.Filters, a.Unwatched = w.plan(wanted), len(wanted) > 0 || len(seeks) > 0 && w.Layer.Outdated()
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
	case Changed:
		a.Findings = append(w.changed.list(), w.files.Status.ListShortages()...)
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
