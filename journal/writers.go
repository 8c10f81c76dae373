package journal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

// The job is frozen while files are copied at an epoch, hence these limits.
const (
	largestAtEpoch = 4 << 20
	allAtEpoch     = 32 << 20
)

// keepWriters notes the files that are open for writing at an epoch, because writes to most of them
// will not be announced. For files that are only appended to, the length is enough.
func (j *Journal) keepWriters(ctx context.Context, writers []Writer) (notes []string, err error) {
	writers = slices.Clone(writers)
	slices.SortStableFunc(writers, func(a, b Writer) int { // the ones that need a copy most come first
		switch {
		case a.Update == b.Update:
			return 0
		case a.Update:
			return -1
		default:
			return 1
		}
	})
	left := int64(allAtEpoch)
	late, imaged := j.send(ctx, writers), map[string]bool{}
	for _, w := range writers {
		imaged[w.File] = w.Imaged
	}
	for i, w := range writers {
		if err := ctx.Err(); err != nil {
			return notes, err
		}
		j.holdOutside(w, late[i])
		w.Imaged = imaged[w.path()]
		if late[i] {
			for _, v := range j.volumes {
				v.e.untrack()
			}
			notes = append(notes, w.path()+" is still on its way to the file server, which is slow: what is changed in place may stay")
			continue
		}
		var note string
		err := retry(func() (err error) {
			note, err = j.keepWriter(w, &left)
			return err
		})
		if err != nil {
			return notes, err
		}
		if note != "" {
			notes = append(notes, note)
		}
	}
	return notes, nil
}

func (j *Journal) keepWriter(w Writer, left *int64) (note string, err error) {
	fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ESTALE) || w.Map && err != nil {
		return "", nil // another node removed it
	}
	if err != nil {
		return "", err
	}
	defer func() { _ = unix.Close(fd) }()
	s, err := j.spotOf(fd)
	if errors.Is(err, ErrOutside) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer s.close()
	if s.v == nil || below(s.path(), s.v.place.path) {
		return "", nil
	}
	again, noted, held := false, false, false
	err = s.v.apart(func(e *epoch) error {
		if !held { // once, though a large copy makes this run again
			if held = true; e.hold(s, w) {
				return nil
			}
		}
		if e != nil && s.v.remote && !noted {
			again, noted = e.noteAgain(s), true
		}
		e.keepName(s)
		f, ok := e.ofEpoch(s)
		if !ok || !f.is(unix.S_IFREG) || w.Append && !again && !w.Leased || !e.mustCopy(f.id) {
			return nil
		}
		if w.Leased {
			note = s.path() + " has a lease (F_SETLEASE) that a copy would break: what is changed in place stays"
			return e.note(record(losses, f.id), inDoubt+note)
		}
		size := int64(f.st.Size)
		if !again && w.Announced && size > min(fewBlocks*j.cfg.Block, *left) && (w.Mapped == nil || !w.Mapped()) {
			return e.keepInBlocks(s, f)
		}
		if again || size <= min(largestAtEpoch, *left) {
			*left -= size
			return e.keepContents(s, f, j.cfg.Largest)
		}
		if w.Imaged || e.shares(s, f) {
			return nil
		}
		if w.Copy && e.mayCopy(min(size, f.takes())) {
			return e.keepContents(s, f, j.cfg.Largest)
		}
		if !w.Update {
			return e.sample(s, f)
		}
		note = s.path() + " (" + job.SizeText(size) + ") is too large to be kept at each checkpoint: what is changed in place stays"
		return e.note(record(losses, f.id), note)
	}, s)
	return note, err
}

// mayCopy takes bytes from what is copied at an epoch beyond the quick limits: a longer checkpoint is better than
// a file that cannot be rolled back.
func (e *epoch) mayCopy(bytes int64) bool {
	most := e.v.j.cfg.Largest
	if e.v.remote {
		most /= 8
	}
	if e.copied+bytes > most {
		return false
	}
	e.copied += bytes
	return true
}

// path returns the name of the file.
func (w *Writer) path() string {
	if name, err := readLink(unix.AT_FDCWD, w.File); err == nil {
		return name
	}
	return w.File // no descriptor
}

// send flushes this node's writes to files on a server, all in parallel, and reports which files
// take too long: the job is frozen, and even asking for the length of such a file would block.
func (j *Journal) send(ctx context.Context, writers []Writer) (late map[int]bool) {
	late = map[int]bool{}
	sent := make(chan int, len(writers))
	for i, w := range writers {
		if w.Leased || !j.isRemote(w) {
			continue
		}
		late[i] = true
		j.wg.Go(func() {
			if name, err := readLink(unix.AT_FDCWD, w.File); err == nil {
				askAgain(unix.AT_FDCWD, name) // before it is opened again
			}
			if f, err := j.disk.openToRead(w.File); err == nil {
				_ = j.disk.do("sync", f.Sync) // the program gets any error at its next call
				_ = f.Close()
			}
			sent <- i
		})
	}
	ctx, stop := context.WithTimeout(ctx, j.patience/2)
	defer stop()
	for len(late) > 0 {
		select {
		case i := <-sent:
			delete(late, i)
		case <-ctx.Done():
			return late
		}
	}
	return late
}

// Flush sends all of this node's writes to the file servers: data that arrived later would change files that
// have been rolled back. All processes of the job must be frozen, and every node calls Flush before any calls
// Back. If the processes resume meanwhile, they need not wait for the servers.
//
// Expected errors: that of ctx, when a server takes longer.
func (j *Journal) Flush(ctx context.Context) error {
	for _, done := range j.flush() {
		select {
		case <-done:
		case <-ctx.Done():
			return fmt.Errorf("journal: wait for the file server: %w", ctx.Err())
		}
	}
	return nil
}

// flush starts flushing once no call is in progress; each channel is closed when a server has all data.
func (j *Journal) flush() (waits []chan struct{}) {
	defer j.standStill()()
	for _, v := range j.volumes {
		if v.recordCloses(); v.e != nil {
			v.e.unwatchAll() // a rollback opens the files, too
		}
		if v.inUse.Swap(false) { // where locks are local, another node may have taken the job for stopped
			_ = v.dropStop()
		}
		v.claim = ""
		if !v.remote {
			continue
		}
		done := make(chan struct{})
		waits = append(waits, done)
		fd := int(v.count.Fd()) // stays open as long as wg has goroutines
		j.wg.Go(func() {
			defer close(done)
			_ = j.disk.do("sync", func() error { return unix.Syncfs(fd) }) // refused data does not arrive later
		})
	}
	return waits
}

// forgetContents drops this node's cache of a file. If several nodes write the file at once, the
// cached contents may never have been on the server.
func (v *volume) forgetContents(f *os.File) {
	if v.remote {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	}
}

// isRemote reports, without asking a server, whether a writer's file is on a remote volume.
func (j *Journal) isRemote(w Writer) bool {
	fd, err := unix.Open(w.File, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Close(fd) }()
	_, mount, err := identify(fd, "")
	return err == nil && slices.ContainsFunc(j.volumes, func(v *volume) bool { return v.remote && v.mount == mount })
}

// noteAgain notes a file again after all writes to it were flushed, because earlier records of
// other nodes are stale. Nothing has changed since then, as all processes are frozen. It reports
// whether the contents had been kept, and so must be kept again.
func (e *epoch) noteAgain(s *spot) (again bool) {
	if f, err := look(s.dir.fd, s.name); err == nil && !e.hasBlocks(f.id) { // else the others abandoned the checkpoint and ran on
		again = e.has(record(contents, f.id))
		sampled := e.has(record(samples, f.id))
		for _, rec := range []string{record(inodes, f.id), record(contents, f.id), record(samples, f.id)} {
			delete(e.noted, rec)
			_ = e.v.j.disk.unlink(e.dir.fd, rec)
		}
		_ = e.noteFile(s.dir, s.name, f)
		if sampled {
			_ = e.sample(s, f) // sample records a loss itself
		}
	}
	return again
}

// shares keeps contents of any size where the file system can share blocks between files.
func (e *epoch) shares(s *spot, f file) bool {
	from, err := e.v.j.disk.openToRead(in(s.dir.fd, s.name))
	if err != nil {
		return false
	}
	defer func() { _ = from.Close() }()
	return e.clone(&copyFirst{id: f.id, path: s.path(), from: from, size: int64(f.st.Size)}) == nil
}

// inDoubt begins the record in losses of a file that could not be read at the epoch. Its length is
// restored, and nothing shows whether more has changed.
const inDoubt = "? "
