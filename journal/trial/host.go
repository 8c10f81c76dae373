package trial

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/files/lease"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal"
)

// step is what a host is asked to do.
type step string

const (
	settle step = "settle" // make a directory for the trial in Dir, and forget earlier ones
	leave  step = "leave"  // remove it; By is what to remember in Dir
	lock   step = "lock"   // try to lock a file in Dir, and keep the lock
	claim  step = "lease"  // likewise for the lease by which a run of a batch job shows that it lives
	unlock step = "unlock"
	open   step = "open" // begin a round in Dir
	act    step = "act"  // change files
	begin  step = "begin"
	flush  step = "flush" // before any host goes back
	back   step = "back"
	resume step = "resume" // once all hosts are back
	look   step = "look"   // take a journal.Snapshot
	end    step = "end"    // of a round
)

// Order is for one host. Each step uses some of the fields.
type Order struct {
	Step  step      `json:"step"`
	Dir   string    `json:"dir,omitempty"`
	Seed  uint64    `json:"seed,omitempty"` // the round's seed plus the number of the host
	Epoch job.Epoch `json:"epoch,omitempty"`
	Claim string    `json:"claim,omitempty"`
	By    string    `json:"by,omitempty"`
}

// Answer is a host's reply to an Order.
type Answer struct {
	Dir     string            `json:"dir,omitempty"`
	Had     bool              `json:"had,omitempty"` // somebody else has the lock
	NoLocks bool              `json:"no_locks,omitempty"`
	Notes   []string          `json:"notes,omitempty"`
	Files   map[string]string `json:"files,omitempty"`
}

const (
	actors  = 2  // processes that stand for the job, on each host
	changes = 30 // that each of them makes at a time
)

// Host does what a trial asks of one host. The zero value is ready. One order comes at a time.
type Host struct {
	made     string // by settle
	lock     *os.File
	lease    *lease.Lease
	dir      string
	journals []*journal.Journal
	actors   []*journal.Actor
}

// Close removes the directory of the trial if it was made here, however the trial ended.
func (h *Host) Close() error {
	err := h.letGo()
	if h.made != "" {
		err = errors.Join(err, os.RemoveAll(h.made))
		h.made = ""
	}
	return err
}

// letGo closes all files.
func (h *Host) letGo() error {
	var errs []error
	for _, a := range h.actors {
		errs = append(errs, a.Close())
	}
	for _, j := range h.journals {
		errs = append(errs, j.Close())
	}
	if h.lock != nil {
		errs = append(errs, h.lock.Close())
	}
	if h.lease != nil {
		errs = append(errs, h.lease.Close())
	}
	*h = Host{made: h.made}
	return errors.Join(errs...)
}

// Do carries out an order.
//
// Expected errors: those of the file system, and of package journal.
func (h *Host) Do(ctx context.Context, o Order) (a Answer, err error) {
	switch o.Step {
	case settle:
		a.Dir, err = h.settle(o.Dir)
	case leave:
		if h.made == "" {
			break
		}
		a.Notes, _ = filepath.Glob(filepath.Join(h.made, "*", journal.PlacePrefix+"*"))
		if err = h.Close(); err == nil {
			err = journal.SetTried(o.Dir, o.By)
		}
	case lock:
		a.Had, err = h.take(o.Dir)
	case claim:
		h.lease, err = new(lease.Claimant).Take(filepath.Join(o.Dir, "lease"), func() {})
		if a.Had, a.NoLocks = errors.Is(err, statefile.ErrLocked), errors.Is(err, statefile.ErrNoLocks); a.Had || a.NoLocks {
			err = nil
		}
	case unlock:
		err = h.letGo()
	case open:
		err = h.open(o)
	case act:
		_, err = h.each(func(j *journal.Actor) ([]string, error) { j.Act(changes); return nil, nil })
	case begin:
		a.Notes, err = h.each(func(j *journal.Actor) ([]string, error) { return j.Begin(ctx, o.Epoch) })
	case flush:
		journal.Glance(h.dir) // fills the cache with what is about to be undone
		_, err = h.each(func(j *journal.Actor) ([]string, error) { return nil, j.Flush(ctx) })
	case back:
		a.Notes, err = h.each(func(j *journal.Actor) ([]string, error) { return j.Back(ctx, o.Epoch, o.Claim) })
	case resume:
		a.Notes, err = h.resume()
	case look:
		a.Files, err = journal.Snapshot(h.dir)
	case end:
		err = h.end(ctx)
	default:
		err = fmt.Errorf("step %q of a trial is not known here", o.Step)
	}
	return a, err
}

func (h *Host) settle(dir string) (made string, err error) {
	if err := journal.SetTried(dir, ""); err != nil && !errors.Is(err, unix.EPERM) { // the leave step reports that
		return "", err
	}
	if h.made, err = os.MkdirTemp(dir, "lampause-trial-"); err != nil {
		return "", err
	}
	return h.made, journal.SetTried(h.made, "this is being tried") // else the journals warn
}

// take tries to lock a file.
func (h *Host) take(dir string) (had bool, err error) {
	if h.lock, err = os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600); err != nil {
		return false, err
	}
	err = unix.FcntlFlock(h.lock.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Len: 1})
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return true, nil
	}
	return false, err
}

func (h *Host) open(o Order) error {
	h.dir = filepath.Join(o.Dir, "files")
	if err := os.MkdirAll(h.dir, 0o755); err != nil {
		return err
	}
	for i := range actors {
		j, err := journal.Open(journal.Config{Dirs: []string{h.dir}, Key: "trial", Block: 64})
		if err != nil {
			return err
		}
		h.journals = append(h.journals, j)
		h.actors = append(h.actors, journal.NewActor(j, h.dir, o.Seed, uint64(i)))
	}
	return nil
}

// resume refreshes this host's cache, and names what programs would still see wrongly.
func (h *Host) resume() (stale []string, err error) {
	if err := h.journals[0].Refresh(func() []string { return nil }); err != nil {
		return nil, err
	}
	cached := journal.Glance(h.dir)
	if _, err := journal.Snapshot(h.dir); err != nil { // asks the server about everything
		return nil, err
	}
	for _, d := range journal.Differences(cached, journal.Glance(h.dir)) {
		stale = append(stale, "the cache is out of date: "+d)
	}
	return stale, nil
}

// each calls do for all actors concurrently.
func (h *Host) each(do func(*journal.Actor) ([]string, error)) ([]string, error) {
	notes, errs := make([][]string, len(h.actors)), make([]error, len(h.actors))
	var wg sync.WaitGroup
	for i, a := range h.actors {
		wg.Go(func() { notes[i], errs[i] = do(a) })
	}
	wg.Wait()
	return slices.Concat(notes...), errors.Join(errs...)
}

// end ends a round as a job ends: it removes the journals. Files of theirs that this host has open would stay.
func (h *Host) end(ctx context.Context) error {
	if len(h.journals) == 0 {
		return nil
	}
	last := h.journals[0]
	h.journals = h.journals[1:]
	err := h.letGo()
	ended := last.End()
	for errors.Is(ended, journal.ErrPlaying) && ctx.Err() == nil { // another host is ending it right now
		time.Sleep(10 * time.Millisecond)
		ended = last.End()
	}
	return errors.Join(err, ended, last.Close())
}
