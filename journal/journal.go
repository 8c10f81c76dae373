package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
)

// ErrOutside means that a call concerns no file that is rolled back with the job: nothing was done
// or noted, and the caller lets the program's own call proceed.
var ErrOutside = errors.New("no file of the job's directories")

// Config selects the files that are rolled back.
type Config struct {
	Dirs []string // absolute paths; everything below them is rolled back
	Key  string   // names the job's journals, the same on all nodes and after a restart; letters and digits

	// Largest is the size in bytes up to which a file is copied before it is changed in
	// place unannounced, while the program waits, where the file system cannot share blocks
	// between files. 0: 1 GiB.
	Largest int64

	// Block is how many bytes of a large file are kept together when a change of one of them is
	// announced; the same for all users of the journals. 0: 64 KiB.
	Block int64 `json:",omitempty"`

	Exempt     []string `json:",omitempty"` // patterns for job.Exempt: what is neither rolled back nor reported
	AsideLimit int64    `json:",omitempty"` // bytes that rollbacks may set aside on a file system. 0: as many as fit

	// LogOverlays accepts a directory on an overlay file system that cannot be covered, as in most containers.
	// It holds the journals, and its files count as outside.
	LogOverlays bool `json:"-"`

	// Follow also covers the other directories in which the job changes files, from the first change on.
	Follow bool `json:"-"`
	// Alone says that no other process makes changes through these journals, which makes records cheaper.
	Alone bool `json:"-"`
}

const defaultLargest = 1 << 30

func (c Config) filled() Config {
	c.Largest, c.Block = cmp.Or(c.Largest, defaultLargest), cmp.Or(c.Block, 64<<10)
	return c
}

// Journal rolls back the files below some directories. Safe for concurrent use.
//
// The calls that change files (Open, Rename, ...) do what the system call of that name does, on the
// calling thread, with its rights and umask, and note the previous state first. Their errors are
// those of the system call, as a unix.Errno, or ErrOutside.
type Journal struct {
	writes    lazyWriteLog
	movedLogs sync.Map // the paths that this node has renamed a Log to

	outside outside.Tracker
	uses    store.Uses

	cfg     Config
	env     store.Env
	volumes []*volume
	stores  store.Volumes // of volumes, in the same order
	dirs    dirCache
	last    *answer // result of the last Back

	onConflict job.OnConflict  // of the last RollBack
	outcome    outside.Outcome // likewise

	trees    follower
	switches atomic.Uint64 // as in gate.Config

	// Calls hold mu for reading; operations that need all processes frozen hold it for writing.
	mu sync.RWMutex
	wg sync.WaitGroup // removals in the background

	stop     func() // ends watching
	watching sync.WaitGroup

	writers func() []Writer // see WatchCloses
}

// At names a file as the *at calls do: Name is absolute, or relative to the directory Dir.
type At struct {
	Dir  int
	Name string
}

// Writer is a file that a program has open for writing at an epoch.
type Writer struct {
	File   string // leads to the open file, such as /proc/123/fd/5
	Append bool   // opened with O_APPEND, by all that have it open for writing
	Update bool   // may well be changed in place: it can be read, too, or is not written at its end
	Leased bool   // has a lease, which any other open would break: its contents are not kept

	Announced bool        // each write through it comes to NoteWrite
	Mapped    func() bool // some process has the file in shared memory; asked only of large files. Nil: none has

	Map    bool // a shared mapping that is writable or can be made so, not a descriptor
	Imaged bool // that mapping is writable, and the engine keeps the contents of the file
	Copy   bool // worth a longer checkpoint, if only a copy can keep it
}

// Open finds the place of the journals, or makes it: beside the directories, on the same
// file system.
//
// Expected errors: one that names the directory that cannot be covered, and why.
func Open(cfg Config) (*Journal, error) { return open(newJournal(cfg, false)) }

// newJournal returns a journal without volumes. found says that it creates none.
func newJournal(cfg Config, found bool) *Journal {
	cfg = cfg.filled()
	j := &Journal{cfg: cfg, stop: func() {}}
	j.env = store.Env{
		Key: cfg.Key, ConfigDirs: cfg.Dirs, Exempt: cfg.Exempt, Largest: cfg.Largest, Block: cfg.Block, AsideLimit: cfg.AsideLimit,
		Found: found, PathOfRoot: j.dirs.pathOfRoot,
	}
	j.trees.j = j
	return j
}

func open(j *Journal) (*Journal, error) {
	if err := CheckVersion(j.cfg); err != nil {
		return nil, err
	}
	j.env.Quick, j.env.Patience = 1<<20, 5*time.Second
	if err := j.cover(); err != nil {
		_ = j.Close()
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	j.stop = stop
	j.watching.Go(func() { j.watch(ctx) })
	j.watching.Go(func() { j.heartbeat(ctx) })
	return j, nil
}

// Begin starts the journal of an epoch, which preserves the files' state at this moment. All
// processes of the job must be frozen, on all nodes; each node calls Begin with the files that its
// own processes write. When the disk is short of room, epochs before oldest are given up: the job
// will not return to them. If oldest is 0 it is unknown, and all epochs are kept.
//
// Notes name files that are too large to be kept now, and those that could not be kept since the
// last call, one line each, for the user.
func (j *Journal) Begin(ctx context.Context, epoch, oldest job.Epoch, writers []Writer) (notes []string, err error) {
	defer j.standStill()()
	j.trees.attach()
	j.trees.journaled.Clear()
	for _, v := range j.volumes {
		v.quiesce()
	}
	for _, v := range j.volumes {
		v.store.Oldest = oldest
		v.inUse.Store(true)
		v.late.begun(writers)
		if j.env.Found {
			notes = append(notes, v.store.Space.LostByOthers()...)
		}
		v.suspect(epoch, func() []Writer { return writers })
		if err := v.begin(ctx, epoch, j.stores); err != nil {
			return notes, fmt.Errorf("journal: begin epoch %d in %s: %w", epoch, v.store.Place.Path, err)
		}
		notes = append(notes, v.store.Report.Take()...)
		notes = append(notes, v.shared...)
		v.shared = nil
	}
	defer j.env.Losses.TrackEpoch(epoch, slices.Clone(j.stores))()
	more, err := j.keepWriters(ctx, writers)
	listImaged(j, epoch, writers)
	listHeldCaches(j, epoch, writers)
	for _, v := range j.volumes {
		if v.gate.Drain(); j.env.Found {
			err = errors.Join(err, v.store.Retire())
		}
	}
	notes = slices.DeleteFunc(notes, func(n string) bool { return slices.Contains(more, n) }) // as at the epoch before
	return append(notes, more...), err
}

// Drop removes the epochs older than before: the job will not return to them. On a nearly full disk
// it also removes those before the oldest given to Begin, so that they do not make the job's own
// writes fail. Changes may go on meanwhile.
func (j *Journal) Drop(before job.Epoch) error {
	j.mu.RLock()
	defer j.mu.RUnlock()
	j.env.Losses.TrackCommit() // epochs are dropped after a commit
	var errs []error
	for _, v := range j.volumes {
		v.store.Neighbours.MarkAppends()
		from := before
		if j.volumes[0].keepsStart() {
			from = 0
		}
		if from < v.store.Oldest && v.store.Space.NearlyFull() {
			from = v.store.Oldest
			j.env.Losses.RecordLoss(from-1, store.DescribeRemoval(v.store.Place.Path))
		}
		errs = append(errs, v.drop(func(e job.Epoch) bool { return e < from }), dropLogs(v, from))
	}
	j.sweep()
	return errors.Join(errs...)
}

// Back restores all files to their state at an epoch, and begins that epoch again. Every node of
// the job calls it with the same claim, which no earlier call used: on each file system one node
// does the work, and the others return at once. From Flush until all calls have returned, all
// processes of the job must be frozen, and lost nodes must be unable to write. Refresh follows.
//
// A repeated claim gets the same answer, because the first answer may have been lost.
//
// Directories whose file system has no journal of the epoch stay as they are, and a note names
// them.
//
// Expected errors: ErrUnknownEpoch, when none has one; those of the file system, after which
// another call, with a new claim, starts over and gives the right result. For a lack of room that is ENOSPC by
// errors.Is, with a text that says how much is needed.
func (j *Journal) Back(ctx context.Context, to job.Epoch, claim string) (notes []string, err error) {
	typed, err := j.RollBack(ctx, to, claim, job.ConflictLeave)
	return job.Texts(typed), err
}

// RollBack is Back with typed notes, and a choice for files that somebody else has changed. Whatever the
// choice, data that may not be the job's is set aside before it is discarded; see AsideDirs.
//
// Expected errors: as Back; a *job.ConflictError for job.ConflictRefuse. With several nodes, ask Conflicts
// first: only then is no file system rolled back before another refuses.
func (j *Journal) RollBack(ctx context.Context, to job.Epoch, claim string, on job.OnConflict) (notes []job.Note, err error) {
	defer j.standStill()()
	if j.last == nil || claim != j.last.claim {
		j.onConflict = on
		notes, err = j.back(ctx, to, claim)
		if refusal, ok := errors.AsType[*aside.RoomError](err); ok { // it says all that the user needs
			err = refusal
		}
		j.last = &answer{claim, notes, err}
	}
	return j.last.notes, j.last.err
}

// answer is what Back returned for a claim.
type answer struct {
	claim string
	notes []job.Note
	err   error
}

func (j *Journal) back(ctx context.Context, to job.Epoch, claim string) (notes []job.Note, err error) {
	lost, wiped := lostTrees(j, to)
	if !slices.ContainsFunc(j.volumes, func(v *volume) bool { return len(v.store.Roots) > 0 && v.store.Has(to) }) {
		for _, v := range j.volumes {
			_ = v.late.joined(to) // else a playback of others may be mistaken for an overrun
			v.late.did.claims = append(v.late.did.claims, claimed+claim)
		}
		return nil, fmt.Errorf("journal: epoch %d: %w", to, ErrUnknownEpoch)
	}
	for _, v := range j.volumes {
		v.quiesce()
		v.forget()
	}
	if j.onConflict == job.ConflictRefuse {
		if err := j.refuse(ctx, to, claim); err != nil {
			return nil, err
		}
	}
	j.outcome = outside.Outcome{Settled: map[string]bool{}}
	if notes, err = backLogs(j, to, claim); err != nil {
		return notes, fmt.Errorf("journal: output files: %w", j.rollbackOf(j.volumes[0]).ExplainFull(ctx, to, err))
	}
	for _, t := range wiped {
		_ = j.env.Disk.Unlink(j.volumes[0].store.Place.FD, t.link()) // another node may be quicker
	}
	for _, t := range lost {
		notes = append(notes, job.Notef(job.NoteFile, "what the job has changed below %s is not rolled back, as its journal %s is gone", t.root, t.place))
	}
	more, err := j.logsOf(j.volumes[0]).RollBack(ctx, to, &j.outcome) // first: a playback would look like a change by somebody else
	if notes = append(notes, more...); err != nil {
		return notes, fmt.Errorf("journal: files outside of %s: %w", j.volumes[0].store.Dirs()[0], j.rollbackOf(j.volumes[0]).ExplainFull(ctx, to, err))
	}
	for _, v := range j.volumes {
		more, err := v.back(ctx, j.rollbackOf(v), to, claim)
		for _, n := range append(more, v.store.Report.TakeNotes()...) {
			if !slices.Contains(notes, n) {
				notes = append(notes, n)
			}
		}
		if err != nil {
			return notes, fmt.Errorf("journal: back to epoch %d in %s: %w", to, v.store.Place.Path, j.rollbackOf(v).ExplainFull(ctx, to, err))
		}
	}
	j.env.Losses.TrackRollback(to, j.stores)
	j.sweep()
	return notes, nil
}

// ErrUnknownEpoch says that there is no journal of the epoch to return to.
var ErrUnknownEpoch = playback.ErrUnknownEpoch

// End removes all journals of the job: its files are final. Every node may call it. If a playback
// was killed, End completes it first, because some files then exist only in a journal.
//
// Expected errors: ErrPlaying; those of the file system, after which the journals are there.
func (j *Journal) End() error {
	defer j.standStill()()
	j.wg.Wait()
	j.env.Losses.TrackRollback(0, nil) // this removal is no loss
	var errs []error
	j.trees.attach()
	for _, v := range slices.Backward(j.volumes) { // the first one leads to the others
		v.quiesce()
		v.store.Neighbours.MarkAppends()
		v.forget()
		if len(v.store.Roots) > 0 || !isAwaited(j.volumes[0].store.Place.Path) {
			errs = append(errs, v.remove(j.rollbackOf(v)))
		}
	}
	return errors.Join(errs...)
}

// Close releases the directory of the journals; the journals stay.
func (j *Journal) Close() error {
	j.stop()
	j.watching.Wait()
	defer j.standStill()()
	j.wg.Wait()
	for _, v := range j.volumes {
		v.close()
	}
	j.writes.close()
	j.volumes, j.stores = nil, nil
	return nil
}
