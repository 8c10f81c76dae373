package record

import (
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/outside"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Volume is the state of this process's recording on one file system.
type Volume struct {
	Store *store.Volume

	gate    *gate.Gate
	writes  *lazyWriteLog   // of all volumes
	writers func() []Writer // see WatchCloses
	buffers sync.Pool       // for blocks

	shared []string // for people: directories that other jobs have, too, or that are on an untried file system

	switching sync.Mutex // guards below; taken before the locks of the store
	Recording *Epoch     // what is noted now; nil before the first epoch
	known     bool       // e is what the place says
	lock      *os.File   // as long as it is not retired
	synced    unix.StatxTimestamp
	events    *access.Events

	mu        sync.Mutex // guards announced
	announced map[vfs.ID]bool

	Late      lateWrites
	inherits  func() bool // the journal had leftovers when the job first looked for one
	appenders outside.Appenders

	made      func() (unix.Statx_t, error) // the status of the place; without a birth time that is 0
	hasLinked atomic.Bool                  // this process has linked a file into the journal

	InUse atomic.Bool // programs run, as far as this process has seen
	Claim string      // link name of the last Back's claim, until Flush; guarded by Recorder.mu
}

// NewVolume returns the volume of a mount, without a place.
func (j *Recorder) NewVolume(mount int) *Volume {
	v := &Volume{Store: store.NewVolume(&j.Env, mount), writes: &j.writes, writers: j.writers}
	v.Late.v = v
	v.inherits = sync.OnceValue(func() bool { return len(ListLeftovers(v.Store.Place.FD, "")) > 0 })
	v.made = sync.OnceValues(func() (st unix.Statx_t, err error) {
		err = unix.Statx(v.Store.Place.FD, "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &st)
		return st, err
	})
	return v
}

// AddVolume adds a volume that has its place.
func (j *Recorder) AddVolume(v *Volume) {
	if len(j.Volumes) == 0 {
		j.writes.first = v.Store
	}
	j.Volumes, j.Stores = append(j.Volumes, v), append(j.Stores, v.Store)
}

// isTop reports whether the name of a directory needs no record.
func (v *Volume) isTop(dir string) bool {
	if v.Store.InRoots(dir) {
		return dir == "/" || !v.Store.InRoots(path.Dir(dir))
	}
	return slices.Contains(v.Store.Followed, dir) || !job.Within(dir, v.Store.Followed)
}

// Begin makes the journal of an epoch, unless another node did.
func (v *Volume) Begin(ctx context.Context, n job.Epoch, all store.Volumes) error {
	v.Forget()
	v.announced = nil
	if f, err := vfs.Look(v.Store.Place.FD, ""); err != nil || f.Stat.Nlink == 0 {
		v.gate.Close() // it uses v.peers
		old := v.Store.Place
		if err := v.Store.Settle(all); err != nil { // somebody removed it
			v.Store.Place.Close()
			v.Store.Place = old // still identifies files that are not the program's own
			return err
		}
		old.Close()
	}
	v.Store.MarkBoot()
	names, err := vfs.List(v.Store.Place.FD, "")
	if err == nil && slices.Contains(names, store.Stop) {
		err = playback.DropStop(v.Store)
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		// The claims stay, for nodes that missed them.
		if strings.HasPrefix(name, Claimed) && strings.HasSuffix(name, store.PlayedSuffix) || strings.HasPrefix(name, store.RecheckPrefix) || name == outside.StopLog {
			_ = v.Store.Disk.Unlink(v.Store.Place.FD, name)
		}
	}
	for err = gate.ErrWaited; errors.Is(err, gate.ErrWaited); {
		if err = ctx.Err(); err == nil {
			err = v.start(ctx, n)
		}
	}
	if err == nil {
		v.switching.Lock()
		defer v.switching.Unlock()
		err = v.findNewest()
	}
	return err
}

// start makes the journal, unless another node was quicker, while no node records in the one before.
//
// Expected errors: gate.ErrWaited; errLate; store.ErrVoid; those of the file system.
func (v *Volume) start(ctx context.Context, n job.Epoch) error {
	var all []job.Epoch
	begun := func() (_ bool, err error) {
		all, err = v.Store.Epochs()
		if err == nil && len(all) > 0 && all[len(all)-1] > n {
			err = ErrLate
		}
		return err != nil || slices.Contains(all, n), err
	}
	if done, err := begun(); done {
		return err
	}
	alone, err := v.gate.EnterAlone(ctx, true)
	if err != nil {
		return err
	}
	defer alone.Finish()
	if done, err := begun(); done {
		return err
	}
	if err := v.Store.ForgetVoid(n); err != nil {
		return err
	}
	err = errors.Join(v.isOver(), v.Store.WithRoom(func() error { return v.Store.MakeEpoch(n) }), v.Store.Raise(n))
	if err == nil && len(all) > 0 {
		err = v.Store.PassOwed(all[len(all)-1], n)
	}
	if err != nil || v.Store.Found { // the process that records must not come before our records
		return err
	}
	return v.Store.Retire()
}

// ErrLate refuses to begin an epoch.
var ErrLate = errors.New("a later epoch has begun")

// Drop removes the journals of some epochs.
func (v *Volume) Drop(old func(job.Epoch) bool) error {
	all, err := v.Store.Epochs()
	if err != nil {
		return err
	}
	for _, e := range all {
		if old(e) {
			err = errors.Join(err, v.Store.Discard(v.Store.Place.FD, store.EpochName(e)))
		}
	}
	return errors.Join(err, outside.Drop(v.Store, old))
}

// Sweep removes in the background what was discarded.
func (j *Recorder) Sweep() {
	for _, v := range j.Volumes {
		names, _ := vfs.List(v.Store.Place.FD, "trash")
		if len(names) == 0 {
			continue
		}
		j.wg.Go(func() {
			for _, n := range names {
				v.Store.SweepTrash(n)
			}
		})
	}
}

// isOver records that no playback is outstanding: the job has continued with the files.
func (v *Volume) isOver() error {
	mark, err := v.Store.OpenFile(store.Playing)
	if err != nil {
		return err
	}
	return errors.Join(v.Store.Disk.Truncate(mark, 0), mark.Close())
}
