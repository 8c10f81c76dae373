package record

import (
	"crypto/rand"
	"errors"
	"fmt"
	"hash/maphash"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lampause/lampause/image"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// Repeated work has to read what the lost work has read. So each node logs the version of a file when its processes first
// open that in an epoch, and compares it with the readings that a playback has left; see store.Reading.

const (
	// A file that is only copied or touched keeps its sum. The program waits for that, so few and small files get one.
	largestSummed = image.WholeFile
	mostSummed    = 64 << 20 // bytes in an epoch, counting each file as at least leastSummed
	leastSummed   = 16 << 10

	mostOpened   = 1 << 22 // paths that an epoch remembers; beyond that, some are logged again
	mostStatuses = 1 << 16 // that an epoch logs
	// flushDelay is how long a reading may stay in the cache of a file server's client.
	flushDelay = 100 * time.Millisecond
	// clockSkew is how far the clocks of two file systems may differ without costing more than time.
	clockSkew = time.Minute
)

// readLog has the readings of this process in an epoch. Safe for concurrent use.
type readLog struct {
	summed   atomic.Int64
	statuses atomic.Int64 // that were logged
	begun    func() int64 // the time at which the epoch began, in nanoseconds
	owed     func() (store.Readings, error)

	mu      sync.Mutex
	seed    maphash.Seed
	opened  map[uint64]struct{} // by the hash of the path
	file    *os.File
	flushes bool // a flush is due
}

func (l *readLog) prepare(e *store.Epoch) {
	l.seed, l.opened = maphash.MakeSeed(), map[uint64]struct{}{}
	l.owed = sync.OnceValues(func() (store.Readings, error) { return e.Volume.LoadOwed(e.N) })
	l.begun = sync.OnceValue(func() int64 {
		whole, _ := vfs.Look(e.Dir.FD, store.Whole) // without it, every file is recent
		return whole.Stamp().Mtime
	})
}

// markOpened reports whether this is the first open of a path. Without mark it only asks.
func (l *readLog) markOpened(name string, mark bool) (first bool) {
	key := maphash.String(l.seed, name)
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.opened[key]; known || !mark {
		return !known
	}
	if len(l.opened) >= mostOpened {
		clear(l.opened)
	}
	l.opened[key] = struct{}{}
	return true
}

func (l *readLog) add(e *store.Epoch, name string, r store.Reading) (err error) {
	defer func() {
		if err != nil && e.IsGone() { // that loss is reported
			err = nil
		}
	}()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.file == nil {
		if l.file, err = e.Volume.Disk.Create(e.Dir.FD, store.ReadsPrefix+rand.Text(), unix.O_APPEND); err != nil {
			return err
		}
	}
	line := r.AppendLine(nil, name)
	e.Volume.Space.Added.Add(int64(len(line)), 0)
	if _, err = l.file.Write(line); e.Volume.Remote && !l.flushes {
		l.flushes = true
		time.AfterFunc(flushDelay, l.flush)
	}
	return err
}

func (l *readLog) flush() {
	l.mu.Lock()
	file := l.file
	l.flushes = false
	l.mu.Unlock()
	_ = file.Sync() // closing it has the same effect
}

func (l *readLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.file.Close() // there may be none
}

// Reads records the files that the job reads.
type Reads struct{ j *Recorder }

// isInput reports whether somebody else's change to a file would concern the job's result.
func (r Reads) isInput(name string) bool {
	return !syspath.OfSystem(name) && !syspath.OfMachine(name) && !job.Within(name, []string{"/run", "/var/spool"}) && !aside.IsTransient(name) &&
		!job.Exempt(name, r.j.Config.Exempt) && (r.j.outside.Scratch == nil || !r.j.outside.Scratch.Has(name))
}

// Note precedes a call that opens a file for reading, or executes it. name is absolute. The result says whether lost
// work had read that file, and somebody else has changed it since.
//
// Expected errors: one that says why the reading could not be logged.
func (r Reads) Note(name string) (changed bool, err error) {
	if clean := filepath.Clean(name); syspath.OfSystem(clean) || syspath.OfMachine(clean) { // most opens
		return false, nil
	}
	defer r.j.Share()()
	if len(r.j.Volumes) == 0 {
		return false, nil
	}
	r.j.Volumes[0].InEpoch(func(e *Epoch) {
		if e.reads.markOpened(name, false) {
			changed, err = r.noteFirstRead(e, name)
		}
	})
	if err != nil {
		err = fmt.Errorf("a change to %s, which the job reads, would go unnoticed: %w", name, err)
	}
	return changed, err
}

func (r Reads) noteFirstRead(e *Epoch, name string) (changed bool, err error) {
	if !r.isInput(filepath.Clean(name)) {
		return false, nil
	}
	all, err := e.reads.owed()
	if err != nil {
		return false, err
	}
	lost, in := all[name], findInput(name)
	defer in.Close()
	if !in.isRegular() && len(lost) == 0 || !e.reads.markOpened(name, true) {
		return false, nil
	}
	var now store.Reading
	isOwn := sync.OnceValue(func() bool { return r.hasChanged(e, name, in) })
	switch recent := in.isRegular() && in.file.Ctime() > e.reads.begun()-int64(clockSkew); {
	case aside.IsCache(in.path): // see playback's isSharedResult
		if time.Since(time.Unix(0, in.file.Ctime())) < 24*time.Hour && !isOwn() {
			r.markNeeded(in.FD)
		}
		return false, nil
	case in.isRegular() && !r.isInput(in.path):
	case recent && isOwn() && !r.isAsAtEpoch(in):
	default:
		now = r.describe(e, in, slices.ContainsFunc(lost, func(was store.Reading) bool { return was.Sum != 0 }))
		differs := func(was store.Reading) bool {
			return r.differs(in, was, now) && (!isOwn() || was.Ino == now.Ino && r.isAsAtEpoch(in) && hasOtherContents(was, now))
		}
		if len(lost) == 0 {
			lost = all[statusPrefix+in.path]
			differs = func(was store.Reading) bool { return r.differs(in, was, now) && hasOtherContents(was, now) && !isOwn() }
		}
		changed = slices.ContainsFunc(lost, differs) && !r.isWriting(in)
	}
	if now.IsVoid() && len(lost) == 0 {
		return false, nil
	}
	return changed, e.reads.add(e.Store, name, now)
}

// statusPrefix precedes the path in the reading of a status.
const statusPrefix = "?"

// NoteStatus follows stat(2) on the path of an open file. Programs such as make and Python read a source only if its status is
// new, so that counts as a reading if repeated work opens the file. A file that is empty or has changed since the epoch is
// rather one that the job waits for.
func (r Reads) NoteStatus(fd int, st *unix.Statx_t) {
	if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Size == 0 || st.Mask&unix.STATX_MTIME == 0 {
		return
	}
	defer r.j.Share()()
	if len(r.j.Volumes) == 0 {
		return
	}
	r.j.Volumes[0].InEpoch(func(e *Epoch) {
		f := vfs.File{Stat: *st}
		if f.Stamp().Mtime > e.reads.begun() || e.reads.statuses.Load() >= mostStatuses {
			return
		}
		if name, err := vfs.PathOf(fd); err == nil && e.reads.markOpened(statusPrefix+name, true) && r.isInput(name) {
			e.reads.statuses.Add(1)
			_, mount, _ := vfs.Identify(fd, "") // else it has no journal
			was := store.Reading{Ino: st.Ino, Size: st.Size, Mtime: f.Stamp().Mtime, Ctime: f.Ctime(), Boot: r.findBoot(fd, mount)}
			_ = e.reads.add(e.Store, statusPrefix+name, was) // the next open reports a log that fails
		}
	})
}

// findBoot returns store.Reading.Boot for an open file.
func (r Reads) findBoot(fd, mount int) string {
	if !r.hasJournal(mount) && filesys.KindOf(fd).Local() {
		return vfs.BootID()
	}
	return ""
}

// input is what a path leads to.
type input struct {
	vfs.Dir // open with O_PATH
	path    string
	file    vfs.File
}

// findInput asks a file server, as the open will. If the call is bound to fail, the result has no file.
func findInput(name string) input {
	in := input{Dir: vfs.Dir{FD: -1}, path: name}
	fd, err := unix.Open(name, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return in
	}
	in.FD = fd
	if real, err := vfs.PathOf(fd); err == nil {
		in.path = real
		in.file, _ = in.Stat("", unix.AT_STATX_FORCE_SYNC) // it has just been removed
	}
	return in
}

func (in input) isRegular() bool { return in.file.Is(unix.S_IFREG) }

// hasJournal reports whether the job's changes to the files of a mount are recorded.
func (r Reads) hasJournal(mount int) bool {
	return slices.ContainsFunc(r.j.Volumes, func(v *Volume) bool { return v.Store.Reaches(mount) && !v.Store.LogOnly })
}

// describe returns the reading of a file. wanted asks for its sum beyond the budget.
func (r Reads) describe(e *Epoch, in input, wanted bool) store.Reading {
	if !in.isRegular() {
		return store.Reading{}
	}
	now := store.Reading{Ino: in.file.Stat.Ino, Size: in.file.Stat.Size, Mtime: in.file.Stamp().Mtime, Ctime: in.file.Ctime()}
	now.Boot = r.findBoot(in.FD, in.file.Mount)
	if now.Size <= largestSummed && (e.reads.summed.Add(max(int64(now.Size), leastSummed)) <= mostSummed || wanted) {
		now.Sum, _ = sumFile(vfs.PathIn(in.FD, ""), int64(now.Size)) // then it goes by its status
	}
	return now
}

func sumFile(name string, size int64) (uint64, error) {
	fd, err := unix.Open(name, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0) // without waiting for the holder of a lease
	if err != nil {
		return 0, err
	}
	sum, err := image.SumFile(fd, size, false)
	if err = errors.Join(err, unix.Close(fd)); err != nil {
		return 0, err
	}
	return sum, nil
}

// differs reports whether a file may have other contents than at an earlier reading.
func (r Reads) differs(in input, was, now store.Reading) bool {
	switch {
	case was.Boot != "" && was.Boot != vfs.BootID(): // that file was another node's
		return false
	case was.Sum != 0 && now.Sum != 0:
		return was.Sum != now.Sum
	case was.Size != now.Size || was.Mtime != now.Mtime:
		return true
	}
	return (was.Ino != now.Ino || was.Ctime != now.Ctime) && r.hasJournal(in.file.Mount) // else a rollback may have made it anew
}

// hasOtherContents is differs for a file whose ctime says nothing.
func hasOtherContents(was, now store.Reading) bool {
	return was.Sum != 0 && now.Sum != 0 || was.Size != now.Size || was.Mtime != now.Mtime
}

// isAsAtEpoch reports whether the job has a record of a file, and yet not changed its contents: it has linked it, or opened it
// for updating. A playback puts others' changes to such a file into that record.
func (r Reads) isAsAtEpoch(in input) (same bool) {
	for _, v := range r.j.Volumes {
		if id, _, err := v.Store.At(in.FD).Identify(""); err == nil && v.Store.Reaches(in.file.Mount) {
			v.InEpoch(func(e *Epoch) {
				a, err := e.Store.Attributes(id)
				same = same || err == nil && a.Size == in.file.Stamp().Size && a.Stamp().Mtime == in.file.Stamp().Mtime
			})
		}
	}
	return same
}

// hasChanged reports whether the job has changed a file, or a name on the way to it, since the epoch: maybe in lost work.
func (r Reads) hasChanged(e *Epoch, name string, in input) bool {
	paths := slices.Compact([]string{filepath.Clean(name), in.path})
	return slices.ContainsFunc(paths, func(name string) bool {
		return r.j.outside.HasWritten(name) && !r.hasJournal(in.file.Mount) || slices.ContainsFunc(r.j.Volumes, func(v *Volume) bool {
			return v.Store.Has(e.Store.N) && playback.New(v.Store, r.j.Stores, job.ConflictLeave).Touched(e.Store.N, name)
		})
	})
}

// isWriting reports whether the job has a file open for writing without a record, as it may have its standard output.
func (r Reads) isWriting(in input) bool {
	return r.j.writers != nil && in.isRegular() && slices.ContainsFunc(r.j.writers(), func(w Writer) bool {
		id, _, err := vfs.Identify(unix.AT_FDCWD, w.path())
		return err == nil && id == in.file.ID
	})
}

// markNeeded tells other jobs that this one uses an open file.
func (r Reads) markNeeded(fd int) {
	if f, ok := LookInVolumes(r.j.Volumes, fd); ok {
		r.j.uses.Mark(r.j.Stores[0], store.Needed, f.ID)
	}
}
