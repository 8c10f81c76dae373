package witness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/progress"
	"github.com/lampause/lampause/internal/scratchdir"
	"github.com/lampause/lampause/internal/sigtrace"
	"github.com/lampause/lampause/internal/unmapped"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// workers is how many calls are answered at a time. A program that has a large file copied before
// its first change occupies a worker for seconds.
const workers = 8

// Witness lives in the init of a pid namespace. The zero value covers no files yet.
type Witness struct {
	// Redirect, unless nil, returns the address that bind(2) or connect(2) takes in the place of at.
	Redirect func(at netip.AddrPort, connects bool) netip.AddrPort
	// Masked are directories of lampause that look empty to the processes. Both are set before Open.
	Masked []string

	network *network         // nil unless ShareNetwork
	files   *journal.Journal // nil before Open, and without a journal
	tracer  *sigtrace.Tracer
	starter int  // thread of init that starts processes
	heirs   caps // capabilities of the processes that it starts
	reads   bool // opens for reading are announced, too
	eager   bool // Order.Detached
	outside seen
	watched watched
	relayed []string // as in Order
	relay   string
	turns   *turns
	repeats repeats
	scratch *scratchdir.Names // nil if they are not recorded
	pending pendingCalls

	listeners *listeners // nil before Open
	refilter  refilter

	unmapped bool     // there is a server for idCall
	groups   []int    // supplementary ones, as outside
	losses   sync.Map // thread id -> loss
	programs unmapped.Programs
	owners   unmapped.Owners

	seen   map[int32]onSeen // by the number of the call
	moving moving
	giving sync.Mutex // serialises finding a free number and filling it

	looking sync.Mutex // for overruns: a file server that hangs takes one thread, however often it is asked

	// mixed says that processes may have other rights, or another file tree, than those that init
	// starts; confined, that some may have fewer rights because of Landlock.
	mixed, confined atomic.Bool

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
	case o.Op == Swap && w.files != nil:
		a.Swapped, err = w.refilter.swap(w.listeners)
	case o.Op == Take && w.files != nil:
		err = w.refilter.take(w.listeners, o.Listeners)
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
// announced. If they cannot be covered, only the calls of idRules are.
//
// Expected errors: ErrNone, with the reason; statefile.ErrNewer, and the program must not run.
func (w *Witness) open(o Order) error {
	if w.listeners != nil {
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
	j.WatchCloses(func() []journal.Writer { return writing("/proc", anyNumber) })
	w.reads = o.Reads || len(o.Watched)+len(o.Relayed) > 0 || o.Shared && j.CachesNames()
	w.relayed, w.relay, w.eager = o.Relayed, o.Relay, o.Detached
	w.watched.set(o.Watched)
	err = w.intercept(fileRules(w.reads), func() {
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

// intercept starts the workers and the tracer, and installs a filter with their rules and the given ones.
// Unless that fails, it calls installed before the first answer.
func (w *Witness) intercept(rules []rule, installed func()) (err error) {
	traces := kernel.InterceptsByPtrace()
	if rules = append(rules, tracerRules(traces)...); w.unmapped {
		rules, w.groups = append(rules, idRules()...), unmapped.Groups()
	}
	if w.Redirect != nil {
		rules = append(rules, rule{nr: unix.SYS_BIND}, rule{nr: unix.SYS_CONNECT})
	}
	if w.network != nil {
		rules = slices.Concat(messageRules(), rules, socketRules())
	}
	if hasSecond(w.groups) {
		rules = append(ownerRules(), rules...)
	}
	w.starter = unix.Gettid()
	if w.heirs, err = inherited(); err != nil {
		return err
	}
	w.mixed.Store(w.heirs&^(1<<unix.CAP_CHECKPOINT_RESTORE) != 0) // root's processes can become any user
	// This thread's umask changes for each process that it starts; other threads' must not.
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	w.turns, w.seen, w.moving.last = newTurns(), callsOnSeen(), map[int]move{}
	begin := make(chan struct{})
	defer close(begin)
	ready := make(chan error)
	for range workers {
		go w.work(ready, begin) // ends with the process
	}
	for range workers {
		err = errors.Join(err, <-ready)
	}
	w.refilter.base = rules
	w.refilter.now.Store(&filters{rules: rules})
	switch {
	case err != nil:
	case traces:
		err = w.trace(rules)
	default:
		err = w.listen(rules)
	}
	if err == nil {
		installed()
		go w.turns.watch() // ends with the process
	}
	return err
}

// listen gives the starter a filter with a listener.
func (w *Witness) listen(rules []rule) (err error) {
	if w.tracer, err = sigtrace.Start(func(nr uint64, args [6]uint64) bool { return announces(w.refilter.now.Load().rules, nr, args) }); err != nil {
		return err
	}
	first, err := listen(rules)
	if err == nil {
		w.listeners = &listeners{starter: w.starter, pause: make(chan struct{})}
		w.listeners.add(first)
	}
	return err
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
		a.Notes, err = w.files.Begin(ctx, o.Epoch, o.Oldest, w.refilter.now.Load().writers(o.Writers))
		w.pending.forget()
		a.Wrote, a.Written = w.files.Wrote(0), w.files.TakeOutside()
		var unseen []string
		a.Outside, unseen = w.outside.take()
		a.Notes = slices.Concat(a.Notes, unseen, w.refilter.takeNotes())
		w.omitScratch(&a)
	case Plan:
		a.Filters = w.refilter.plan(w.starter, tooLarge(w, o.Writers))
	case Replan:
		wanted := reliedOn(w)
		a.Filters, a.Unwatched = w.refilter.plan(w.starter, wanted), len(wanted) > 0
	case Save:
		err = saveUnwatched(w)
	case Start:
		if err := w.files.Start(ctx); err != nil {
			w.outside.add(&w.outside.unseen, err.Error())
		}
	case Drop:
		err = w.files.Drop(o.Epoch)
	case Flush:
		if err = w.files.Flush(ctx); err == nil {
			w.files.Suspect(w.refilter.now.Load().unseen)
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
		if err = w.files.Flush(ctx); err == nil {
			err = w.files.Confess(o.Node, writing("/proc", anyNumber), o.Playing)
		}
	case Overruns:
		if !w.looking.TryLock() {
			return a, errors.New("files: the file server has not answered the last look yet")
		}
		defer w.looking.Unlock()
		a.Overruns, err = w.files.Overruns()
	case Loss:
		a.Loss = w.files.Loss()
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

// work answers calls on a thread of its own.
func (w *Witness) work(ready chan<- error, begin <-chan struct{}) {
	runtime.LockOSThread() // for ever: the thread ends with the goroutine
	x := worker{Witness: w, peeks: peeks{}}
	ready <- x.prepare()
	<-begin
	if w.listeners == nil {
		return
	}
	for {
		x.peeks.dropAll()
		w.turns.take()
		for mine := true; mine; {
			r := request{worker: &x}
			var err error
			if r.calls, err = w.listeners.next(&r.Announced); err != nil {
				return // init ends
			}
			call := w.turns.received()
			answerOrPass(&r)
			r.done()
			w.listeners.answered()
			mine = w.turns.answered(call)
		}
	}
}

// answerOrPass leaves a call to the kernel, and reports it, if answering it panics: the end of init would end the job.
func answerOrPass(r *request) {
	defer func() {
		if why := recover(); why != nil {
			r.say(fmt.Errorf("system call %d of process %d is not understood, and what it changes may not go back: %v", r.NR, r.TID, why))
			r.goOn()
		}
	}()
	r.answer()
}
