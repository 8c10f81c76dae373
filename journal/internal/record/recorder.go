package record

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
)

// Recorder saves the state of files before this process, or a program for which it works, changes them. Safe for
// concurrent use.
type Recorder struct {
	Config  Config
	Env     store.Env
	Volumes []*Volume
	Stores  store.Volumes // of Volumes, in the same order
	Reads   Reads
	Status  Status

	writes    lazyWriteLog
	movedLogs sync.Map // the paths that this node has renamed a log to
	outside   outside.Tracker
	uses      store.Uses
	dirs      dirCache
	trees     follower
	switches  atomic.Uint64   // as in gate.Config
	writers   func() []Writer // see WatchCloses

	// Calls hold mu for reading; operations that need all processes frozen hold it for writing.
	mu sync.RWMutex
	wg sync.WaitGroup // removals in the background

	stop     func() // ends watching
	watching sync.WaitGroup
}

// New returns a recorder without volumes. found says that it creates none.
func New(cfg Config, found bool) *Recorder {
	cfg = cfg.Filled()
	j := &Recorder{Config: cfg, stop: func() {}}
	j.Env = store.Env{
		Key: cfg.Key, ConfigDirs: cfg.Dirs, Exempt: cfg.Exempt, Largest: cfg.Largest, Block: cfg.Block, AsideLimit: cfg.AsideLimit,
		ImageDevice: cfg.ImageDevice, Found: found, PathOfRoot: j.dirs.pathOfRoot,
	}
	j.trees.j, j.Reads.j, j.Status.j = j, j, j
	return j
}

// Attach finds or makes the journals of the directories, and starts to watch their disks. Close follows, also after an error.
func (j *Recorder) Attach() error {
	j.Env.Quick, j.Env.Patience = 1<<20, 5*time.Second
	if err := j.cover(); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	j.stop = stop
	j.watching.Go(func() { j.watch(ctx) })
	j.watching.Go(func() { j.heartbeat(ctx) })
	return nil
}

// StopWatching ends what Attach has started.
func (j *Recorder) StopWatching() {
	j.stop()
	j.watching.Wait()
}

// AwaitBackground waits for the removals and flushes that run in the background.
func (j *Recorder) AwaitBackground() { j.wg.Wait() }

// Share keeps Volumes and their epochs as they are until release is called. Calls are recorded meanwhile.
func (j *Recorder) Share() (release func()) {
	j.mu.RLock()
	return j.mu.RUnlock
}

// AttachTrees adds the volumes of the trees that other processes have followed, and returns those whose journal is gone.
// The caller has called StandStill.
func (j *Recorder) AttachTrees() (lost []FollowedTree) { return j.trees.attach() }

// Begin starts the journal of an epoch, which preserves the files' state at this moment. All
// processes of the job must be frozen, on all nodes; each node calls Begin with the files that its
// own processes write. When the disk is short of room, epochs before oldest are given up: the job
// will not return to them. If oldest is 0 it is unknown, and all epochs are kept.
//
// Notes name files that are too large to be kept now, and those that could not be kept since the
// last call, one line each, for the user.
func (j *Recorder) Begin(ctx context.Context, epoch, oldest job.Epoch, writers []Writer) (notes []string, err error) {
	defer j.StandStill()()
	j.trees.attach()
	j.trees.journaled.Clear()
	for _, v := range j.Volumes {
		v.Quiesce()
	}
	for _, v := range j.Volumes {
		v.Store.Oldest = oldest
		v.InUse.Store(true)
		v.Late.begun(writers)
		if j.Env.Found {
			notes = append(notes, v.Store.Space.LostByOthers()...)
		}
		v.suspect(epoch, func() []Writer { return writers })
		if err := v.Begin(ctx, epoch, j.Stores); err != nil {
			return notes, fmt.Errorf("journal: begin epoch %d in %s: %w", epoch, v.Store.Place.Path, err)
		}
		notes = append(notes, v.Store.Report.Take()...)
		notes = append(notes, v.shared...)
		v.shared = nil
	}
	defer j.Env.Losses.TrackEpoch(epoch, slices.Clone(j.Stores))()
	more, err := j.KeepWriters(ctx, writers)
	listImaged(j, epoch, writers)
	for _, v := range j.Volumes {
		if v.gate.Drain(); j.Env.Found {
			err = errors.Join(err, v.Store.Retire())
		}
	}
	notes = slices.DeleteFunc(notes, func(n string) bool { return slices.Contains(more, n) }) // as at the epoch before
	return append(notes, more...), err
}

// Start begins epoch 0, which preserves the files as they are before the job runs. Each node calls it
// before it starts a process; those of other nodes may run already.
//
// Expected errors: those of the file system.
func (j *Recorder) Start(ctx context.Context) error {
	defer j.StandStill()()
	var errs []error
	for _, v := range j.Volumes {
		v.Quiesce()
		v.InUse.Store(true)
		if err := v.Begin(ctx, 0, j.Stores); err != nil {
			errs = append(errs, fmt.Errorf("files in %s cannot be rolled back before the first checkpoint: %w", v.Store.Dirs()[0], err))
		}
	}
	return errors.Join(errs...)
}

func (j *Recorder) heartbeat(ctx context.Context) {
	for !j.Env.Found {
		select {
		case <-ctx.Done():
			return
		case <-time.After(playback.HeartbeatEvery):
		}
		j.mu.RLock()
		for _, v := range j.Volumes {
			_ = unix.UtimesNanoAt(v.Store.Place.FD, store.Counter, nil, 0) // gone with the journals
		}
		j.mu.RUnlock()
	}
}

// Close releases the directory of the journals; the journals stay.
func (j *Recorder) Close() error {
	j.StopWatching()
	defer j.StandStill()()
	j.wg.Wait()
	for _, v := range j.Volumes {
		v.close()
	}
	j.writes.close()
	j.Volumes, j.Stores = nil, nil
	return nil
}
