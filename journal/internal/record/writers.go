package record

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/playback"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// The job is frozen while files are copied at an epoch, hence these limits.
const (
	LargestAtEpoch = 4 << 20
	AllAtEpoch     = 32 << 20

	keepers = 32 // files that are recorded at a time, as each waits for a file server
)

// keeping records the files that are open for writing at an epoch.
type keeping struct {
	j    *Recorder
	left atomic.Int64 // of allAtEpoch
	// Files that need a longer checkpoint, in bytes; see mayCopy.
	copied sync.Map

	classifying sync.Mutex
}

// KeepWriters notes the files that are open for writing at an epoch, because writes to most of them
// will not be announced. For files that are only appended to, the length is enough.
func (j *Recorder) KeepWriters(ctx context.Context, writers []Writer) (notes []string, err error) {
	k, imaged := &keeping{j: j}, map[string]bool{}
	k.left.Store(AllAtEpoch)
	for _, w := range writers {
		imaged[w.File] = w.Imaged
	}
	late := j.send(ctx, writers)
	results, errs := make([]string, len(writers)), make([]error, len(writers))
	turns := make(chan struct{}, keepers)
	for _, update := range []bool{true, false} { // the ones that need a copy most come first
		var wg sync.WaitGroup
		for i, w := range writers {
			if w.Update != update || ctx.Err() != nil {
				continue
			}
			turns <- struct{}{}
			wg.Go(func() {
				defer func() { <-turns }()
				results[i], errs[i] = k.keep(w, late[i], imaged)
				progress.Made()
			})
		}
		wg.Wait()
	}
	return slices.DeleteFunc(results, func(note string) bool { return note == "" }), errors.Join(append(errs, ctx.Err())...)
}

// keep records one writer. A late one is not examined, as that would block.
func (k *keeping) keep(w Writer, late bool, imaged map[string]bool) (note string, err error) {
	if late {
		k.classifying.Lock()
		defer k.classifying.Unlock()
		k.j.holdOutside(w, nil, true)
		for _, v := range k.j.Volumes {
			v.InEpoch(func(e *Epoch) { e.Store.Untrack() })
		}
		return w.path() + " is still on its way to the file server, which is slow: what is changed in place may stay", nil
	}
	fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ESTALE) || w.Map && err != nil {
		return "", nil // another node removed it
	}
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	for range mostAttempts {
		if note, err = k.attempt(fd, w, imaged[w.path()]); !errors.Is(err, vfs.ErrMoved) {
			break
		}
	}
	if errors.Is(err, ErrOutside) || errors.Is(err, unix.ESTALE) {
		err = nil
	}
	return note, err
}

func (k *keeping) attempt(fd int, w Writer, imaged bool) (note string, err error) {
	k.classifying.Lock()
	s, err := k.j.coverOpen(fd)
	if err != nil && !errors.Is(err, ErrOutside) {
		s.close()
		s = nil
	}
	k.j.holdOutside(w, s, false)
	k.classifying.Unlock()
	defer s.close()
	if err != nil || s.v == nil || vfs.Below(s.Path(), s.v.Store.Place.Path) {
		return "", err
	}
	v := s.v
	defer v.gate.Enter().Finish()
	v.InEpoch(func(e *Epoch) {
		id, _, _ := v.Store.At(fd).Identify("") // else the look fails
		defer e.Store.LockFile(id, v.Store.Remote)()
		if err = s.look(v.Store.Remote); err != nil || s.File.ID != id {
			err = errors.Join(err, vfs.ErrMoved)
			return
		}
		noted := v.Store.Remote && e.Store.Has(store.Record(store.Inodes, id))
		if err = e.visit(s); err == nil && s.File.Is(unix.S_IFREG) { // no attempt may follow noteAgain
			again := noted && e.noteAgain(s)
			w.Imaged = imaged
			note, err = k.hold(e, s, w, again)
		}
		e.commit(s)
	})
	return note, err
}

// hold records how a regular file is open, and saves what writes through that descriptor could destroy.
func (k *keeping) hold(e *Epoch, s *spot, w Writer, again bool) (note string, err error) {
	f := s.File
	mapped := w.Update && w.Mapped != nil && w.Mapped()
	announced := w.Announced && !w.Append && !w.Leased && !again && (w.Mapped == nil || !w.Mapped())
	if note, err = k.keepContents(e, s, w, again, announced); err != nil {
		return "", err
	}
	recordHolding(e, s, w)
	var flags access.Flags
	switch {
	case mapped, s.Name == "": // the last close comes when the mapping goes, and mappings are not counted
		flags = access.Blind
	case w.Append:
		flags = access.Appends
	case announced:
		flags = access.Update | access.Announced
	case w.Update:
		flags = access.Update
	}
	if flags&access.Update == 0 {
		e.v.logWritten(s.Path())
	}
	e.Watcher.Hold(s.watched(), s.Name, f.Found(), flags, w.File)
	return note, nil
}

// recordHolding adds a descriptor to the record of how a file is open. The caller has locked the file.
func recordHolding(e *Epoch, s *spot, w Writer) {
	rec := store.Record(store.Holdings, s.File.ID)
	h := store.Holding{Appends: w.Append, WriteOnly: w.isWriteOnly(), Stamp: s.File.Stamp()}
	text, held, _ := e.Store.Table.Get(rec) // else Set fails, too
	switch before := store.ParseHolding(text); {
	case held && h.Appends && (h.WriteOnly || !before.WriteOnly):
		return
	case held:
		h.Appends, h.WriteOnly = h.Appends && before.Appends, h.WriteOnly && before.WriteOnly
	}
	if h.Appends && !w.Leased && !e.v.Store.Remote { // there, other nodes' writes may still be arriving
		h.Ends = store.EndsOf(vfs.PathIn(s.Dir.FD, s.Name), h.Size)
	}
	if e.Store.Table.Set(rec, h.String()) != nil {
		e.Store.Untrack()
	}
}

func (k *keeping) keepContents(e *Epoch, s *spot, w Writer, again, announced bool) (note string, err error) {
	f, size := s.File, s.File.Stamp().Size
	switch {
	case !s.old || w.Append && !again && !w.Leased || !e.Store.MustCopy(f.ID):
		return "", nil
	case w.Leased:
		note = s.Path() + " has a lease (F_SETLEASE) that a copy would break: what is changed in place stays"
		return note, e.Store.Note(store.Record(store.Losses, f.ID), store.InDoubt+note)
	case announced:
		e.v.announce(f.ID)
		return "", nil
	case again || size <= LargestAtEpoch && k.takeQuick(size):
		return "", e.Store.KeepLocked(&s.Entry)
	case w.Imaged || e.Store.Shares(&s.Entry):
		return "", nil
	case w.Copy && k.mayCopy(e.v, min(size, f.Takes())):
		return "", e.Store.KeepLocked(&s.Entry)
	case !w.Update:
		e.Store.Sample(&s.Entry)
		return "", nil
	}
	note = s.Path() + " (" + job.SizeText(size) + ") is too large to be kept at each checkpoint: what is changed in place stays"
	k.j.Env.Losses.RecordLoss(e.Store.N, note)
	return note, e.Store.Note(store.Record(store.Losses, f.ID), note)
}

func (k *keeping) takeQuick(bytes int64) bool { return Take(&k.left, bytes) }

// Take subtracts from a budget, if that is enough. A request that is too large does not make a concurrent one fail.
func Take(budget *atomic.Int64, n int64) bool {
	for left := budget.Load(); left >= n; left = budget.Load() {
		if budget.CompareAndSwap(left, left-n) {
			return true
		}
	}
	return false
}

// mayCopy takes bytes from what is copied at an epoch beyond the quick limits: a longer checkpoint is better than
// a file that cannot be rolled back.
func (k *keeping) mayCopy(v *Volume, bytes int64) bool {
	budget := new(atomic.Int64)
	if budget.Store(min(v.Store.Largest, defaultLargest)); v.Store.Remote {
		budget.Store(budget.Load() / 8)
	}
	left, _ := k.copied.LoadOrStore(v, budget)
	return Take(left.(*atomic.Int64), bytes)
}

// isWriteOnly reports whether the program cannot read the file through this writer. The link of a descriptor in /proc has
// the mode of its access.
func (w *Writer) isWriteOnly() bool {
	var link unix.Stat_t
	return !w.Map && (!w.Update || unix.Lstat(w.File, &link) == nil && link.Mode&(unix.S_IFMT|unix.S_IRUSR) == unix.S_IFLNK)
}

// path returns the name of the file.
func (w *Writer) path() string {
	if name, err := vfs.ReadLink(unix.AT_FDCWD, w.File); err == nil {
		return name
	}
	return w.File // no descriptor
}

// send flushes this node's writes to files on a server, and reports which files take too long: the job is frozen, and
// even asking for the length of such a file would block. It waits as long as files get through.
func (j *Recorder) send(ctx context.Context, writers []Writer) (late map[int]bool) {
	late = map[int]bool{}
	sent, turns := make(chan int, len(writers)), make(chan struct{}, 8*keepers)
	for i, w := range writers {
		if w.Leased || !j.isRemote(w) {
			continue
		}
		late[i] = true
		j.wg.Go(func() {
			turns <- struct{}{}
			defer func() { <-turns; sent <- i }()
			if name, err := vfs.ReadLink(unix.AT_FDCWD, w.File); err == nil {
				vfs.AskAgain(unix.AT_FDCWD, name) // before it is opened again
			}
			if f, err := j.Env.Disk.OpenToRead(w.File); err == nil {
				_ = j.Env.Disk.Do("sync", f.Sync) // the program gets any error at its next call
				_ = f.Close()
			}
		})
	}
	for len(late) > 0 {
		wait, stop := context.WithTimeout(ctx, j.Env.Patience)
		select {
		case i := <-sent:
			delete(late, i)
			progress.Made()
		case <-wait.Done():
			stop()
			return late
		}
		stop()
	}
	return late
}

// Flush sends all of this node's writes to the file servers: data that arrived later would change files that
// have been rolled back. All processes of the job must be frozen, and every node calls Flush before any calls
// Back. If the processes resume meanwhile, they need not wait for the servers. writers lists what they have open for
// writing: BeeGFS buffers such files outside of the page cache, where syncfs(2) does not look.
//
// Expected errors: that of ctx, when a server takes longer.
func (j *Recorder) Flush(ctx context.Context, writers func() []Writer) error {
	waits := j.flush()
	if len(waits) > 0 {
		done := make(chan struct{})
		waits = append(waits, done)
		j.wg.Go(func() {
			late := j.send(ctx, writers())
			for len(late) > 0 && ctx.Err() == nil {
				late = j.send(ctx, writers())
			}
			if len(late) == 0 {
				close(done)
			}
		})
	}
	for _, done := range waits {
		select {
		case <-done:
		case <-ctx.Done():
			return fmt.Errorf("journal: wait for the file server: %w", ctx.Err())
		}
	}
	return nil
}

// flush starts flushing once no call is in progress; each channel is closed when a server has all data.
func (j *Recorder) flush() (waits []chan struct{}) {
	defer j.StandStill()()
	for _, v := range j.Volumes {
		v.Quiesce()
		v.Forget()               // a rollback opens the files, too
		if v.InUse.Swap(false) { // where locks are local, another node may have taken the job for stopped
			_ = playback.DropStop(v.Store)
		}
		v.Claim = ""
		if !v.Store.Remote {
			continue
		}
		done := make(chan struct{})
		waits = append(waits, done)
		fd := int(v.Store.Counter.Fd()) // stays open as long as wg has goroutines
		j.wg.Go(func() {
			defer close(done)
			_ = j.Env.Disk.Do("sync", func() error { return unix.Syncfs(fd) }) // refused data does not arrive later
		})
	}
	return waits
}

// isRemote reports, without asking a server, whether a writer's file is on a remote volume.
func (j *Recorder) isRemote(w Writer) bool {
	fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }()
	_, mount, err := vfs.Identify(fd, "")
	return err == nil && slices.ContainsFunc(j.Volumes, func(v *Volume) bool { return v.Store.Remote && v.Store.Reaches(mount) })
}

// noteAgain notes a file again after all writes to it were flushed, because earlier records of
// other nodes are stale. Nothing has changed since then, as all processes are frozen. It reports
// whether the contents had been kept, and so must be kept again.
func (e *Epoch) noteAgain(s *spot) (again bool) {
	id := s.File.ID
	if e.Store.HasBlocks(id) { // the others abandoned the checkpoint and ran on
		return false
	}
	_, again, _ = e.Store.Table.Reread(store.Record(store.Contents, id))
	_, sampled, _ := e.Store.Table.Reread(store.Record(store.Samples, id))
	for _, kind := range []string{store.Inodes, store.Contents, store.Samples} {
		_ = e.Store.Table.Remove(store.Record(kind, id))
	}
	if err := e.v.Store.WithRoom(func() error { return e.noteFile(s) }); err != nil {
		e.Store.LoseName(&s.Entry, err)
	} else if sampled {
		e.Store.Sample(&s.Entry)
	}
	return again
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
