package outside

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/files/aside"
	"github.com/lampause/lampause/internal/files/filever"
	"github.com/lampause/lampause/internal/files/scratchdir"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/planner"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// The images of a job hold the scratch files that it has created. The logs of outside files say which of them
// the job has changed since an epoch, and a rollback leaves those to the engine.

// largestScratchCopy is the size up to which a scratch file is set aside before the image overwrites it, in bytes.
const largestScratchCopy = 16 << 20

// settleScratch takes the scratch files that need no further thought out of logs: those that the image of epoch
// to restores, and disposable ones.
func (l Logs) settleScratch(logs *history, to job.Epoch, asides *aside.Store, out *Outcome) (err error) {
	slices.Reverse(logs.files) // directories after what is in them
	defer func() { slices.Reverse(logs.files) }()
	logs.files = slices.DeleteFunc(logs.files, func(f *loggedFile) bool {
		name := string(f.now.Path)
		d := planner.Decide(l.scratchFacts(f), job.ConflictLeave) // conflicts are decided with those of other files
		if err != nil || d.Action != planner.RollBack {
			if f.scratch == scratchdir.Fresh && aside.Disposable(name) {
				f.removeDisposable(asides)
			} else if f.scratch == scratchdir.Fresh && f.made && f.first.ID == "" && l.onlyWriter(f) {
				f.replace() // however it was written, the job makes it again
				f.inPlace = false
			}
			return f.scratch != scratchdir.Other && aside.Disposable(name) && !f.movedDir
		}
		err = f.releaseToImage(asides, d.Writer)
		out.ChangedScratch = append(out.ChangedScratch, name)
		again := f.now // for other nodes and later attempts
		again.Op, again.Scratch = OpScratch, scratchdir.Stored
		logs.elsewhere[to] = append(logs.elsewhere[to], again)
		return true
	})
	return err
}

// scratchFacts describes a file for the planner, with the image as the source of its contents.
func (l Logs) scratchFacts(f *loggedFile) planner.File {
	facts := planner.File{Written: true, Others: filever.Same}
	facts.Saved = f.scratch == scratchdir.Stored && !f.late && !f.named() && !f.movedDir
	facts.Sole = !f.displaced() && (f.now.File.Size > largestScratchCopy || aside.Disposable(string(f.now.Path)))
	if facts.Saved && f.now.File.ID != "" && !l.onlyWriter(f) {
		facts.Others = filever.Changed
	}
	return facts
}

// displaced reports whether the job has put another file in the place of the epoch's.
func (f *loggedFile) displaced() bool { return f.replaced && f.now.File.ID != f.first.ID }

// onlyWriter reports whether nothing says that others have changed f.
func (l Logs) onlyWriter(f *loggedFile) bool {
	_, alone := vfs.StatFresh(l.v.Place.FD, outsideShared+string(vfs.HandleID(f.now.Path)))
	grown := f.wrote && f.counted() && f.now.File.Size > f.end
	return !f.foreign && !grown && !f.changedSinceStop() && alone != nil
}

// releaseToImage sets a changed file aside, in case it has had an unseen writer, and removes what the job has put
// in the place of the epoch's file.
func (f *loggedFile) releaseToImage(asides *aside.Store, writer aside.Writer) error {
	name := string(f.now.Path)
	st, err := os.Lstat(name)
	if err != nil || st.IsDir() || f.now.File == f.first {
		return nil //nolint:nilerr // it is gone
	}
	c := aside.Change{Path: name, Writer: writer, Do: func() error { return nil }}
	if f.displaced() {
		c.Removes, c.Do = true, func() error { return os.Remove(name) }
	}
	if !st.Mode().IsRegular() {
		c.Writer = aside.Job
	}
	if _, err = asides.Apply(c); errors.Is(err, aside.ErrUnkept) || aside.LacksRoom(err) { // no other job uses it
		return c.Do()
	}
	return err
}

// removeDisposable removes a name that the job has created since the epoch where changes are not logged, as in
// /dev/shm. A file that was born later is somebody else's, and one that may be older is set aside.
func (f *loggedFile) removeDisposable(asides *aside.Store) {
	const slack = 2 // seconds between the record and the call
	name := string(f.now.Path)
	var st unix.Statx_t
	if f.first.ID != "" || unix.Statx(unix.AT_FDCWD, name, unix.AT_SYMLINK_NOFOLLOW, unix.STATX_TYPE|unix.STATX_BTIME, &st) != nil {
		return
	}
	c := aside.Change{Path: name, Removes: true, Do: func() error { return os.Remove(name) }}
	born := st.Mask&unix.STATX_BTIME != 0
	if born && st.Btime.Sec > f.touched[1]+slack {
		return
	}
	if born && st.Btime.Sec >= f.touched[0]-slack || st.Mode&unix.S_IFMT != unix.S_IFREG {
		c.Writer = aside.Job
	}
	_, _ = asides.Apply(c) // a directory with the files of others stays
}
