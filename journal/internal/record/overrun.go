package record

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/records"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// A node that was taken for dead may wake up and write after a playback. Its clock need not show
// that, as that of a paused virtual machine stands still, and it need not reach its cluster. But a
// node that can change the files can reach their journal. So it looks there for a playback that it
// took no part in, and leaves its report there.

// Prefixes of links beside the journals.
const (
	Claimed = "claim-"   // a playback; leads to its epoch
	overrun = "overrun-" // holds a job.Overrun
)

// WithFiles follows the epoch in the link of a claim if the journals knew of files before that playback.
const WithFiles = " with files"

// A link holds 1024 bytes on XFS.
const (
	overrunMax   = 1000
	overrunFiles = 3
)

// lateWrites finds out whether this node has written to a volume after another node's playback, and keeps the reports.
type lateWrites struct {
	v *Volume

	mu  sync.Mutex // guards did while calls are recorded
	did activity
}

// activity is what the programs of this node have done on a volume.
type activity struct {
	claims []string    // playbacks that were there when the programs last began to run
	writes bool        // they have changed files since the newest epoch, or had some open for writing at it
	epochs []job.Epoch // in whose journals their changes were noted since the last playback
}

// changed records a change that is noted in e, which is nil before the first epoch.
func (l *lateWrites) changed(e *Epoch) {
	l.v.InUse.Store(true)
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &l.did
	if a.writes = true; e != nil && !slices.Contains(a.epochs, e.Store.N) {
		a.epochs = append(a.epochs, e.Store.N)
	}
}

// begun records a new epoch, at which the programs have some files open for writing.
func (l *lateWrites) begun(writers []Writer) {
	l.did.epochs = slices.DeleteFunc(l.did.epochs, func(n job.Epoch) bool { return n < l.v.Store.Oldest })
	l.did.writes = len(l.openPaths(writers, 1)) > 0
}

// Joined records that the programs stand still, and will go on from epoch n. They get their files
// back without a call that the journal sees, so any file that the job wrote then may be theirs.
func (l *lateWrites) Joined(n job.Epoch) (err error) {
	l.did = activity{writes: l.hasRecords(n, store.Inodes, store.Holdings)}
	l.did.claims, err = l.v.Store.Links(Claimed)
	return err
}

// Skip is joined for a playback of others, which might else be mistaken for an overrun.
func (l *lateWrites) Skip(n job.Epoch, claim string) {
	_ = l.Joined(n) // the playback fails anyway
	l.did.claims = append(l.did.claims, Claimed+claim)
}

// Wrote reports whether the journals from an epoch on know of any file, or did before some playback, or
// cannot be read. A playback removes journals, and all who saw them may be lost before the log hears of
// it. So its claim keeps the answer.
func (j *Recorder) Wrote(since job.Epoch) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return slices.ContainsFunc(j.Volumes, func(v *Volume) bool {
		return v.Late.KnowsFiles(since) || v.Late.knewFiles() // in this order, as another node may be playing
	})
}

func (l *lateWrites) KnowsFiles(since job.Epoch) bool {
	all, err := l.v.Store.Epochs()
	return err != nil && !vfs.Vanished(err) || slices.ContainsFunc(all, func(n job.Epoch) bool {
		return n >= since && l.hasRecords(n, store.Inodes, store.Names, store.Holdings)
	})
}

// hasRecords reports whether an epoch has any of some frequent kinds, or that is not known.
func (l *lateWrites) hasRecords(n job.Epoch, kinds ...string) bool {
	if log, err := vfs.StatFresh(l.v.Store.Place.FD, path.Join(store.EpochName(n), records.LogName)); err == nil && log.Size > 0 {
		return true
	}
	return slices.ContainsFunc(kinds, func(kind string) bool { return !vfs.IsEmpty(l.v.Store.Place.FD, path.Join(store.EpochName(n), kind)) })
}

func (l *lateWrites) knewFiles() bool {
	claims, err := l.v.Store.Links(Claimed)
	return err != nil || slices.ContainsFunc(claims, func(claim string) bool {
		text, err := vfs.ReadLink(l.v.Store.Place.FD, claim)
		return err != nil && !vfs.Vanished(err) || strings.HasSuffix(text, WithFiles)
	})
}

// openPaths returns the paths of the writers' files on this volume, up to most.
func (l *lateWrites) openPaths(writers []Writer, most int) (paths []string) {
	for _, w := range writers {
		p := w.path()
		if l.v.Store.Covers(p) && !slices.Contains(paths, p) {
			if paths = append(paths, p); len(paths) == most {
				break
			}
		}
	}
	return paths
}

// Overtaken reports whether other nodes have begun to roll back files that the programs of this node
// may write. The programs must be frozen. If they still ran after that playback, Confess must follow.
//
// Expected errors: those of the file system.
func (j *Recorder) Overtaken() (bool, error) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, v := range j.Volumes {
		if missed, err := v.Late.missed(); err != nil || len(missed) > 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// missed lists the playbacks that the programs of this node may have spoilt.
func (l *lateWrites) missed() ([]string, error) {
	l.mu.Lock()
	did := l.did
	l.mu.Unlock()
	if !did.writes {
		return nil, nil
	}
	all, err := l.v.Store.Links(Claimed)
	return slices.DeleteFunc(all, func(n string) bool { return slices.Contains(did.claims, n) }), err
}

// Confess leaves a report for the other nodes wherever this one was overtaken. It follows Flush: a
// playback that begins after the report must not be overtaken in turn. writers are the files that
// the programs have open. inPlayback says that this node was in a playback of its own, which changes
// journals, too: no rollback undoes that.
//
// Expected errors: those of the file system.
func (j *Recorder) Confess(node job.NodeID, writers []Writer, inPlayback bool) error {
	defer j.StandStill()()
	var errs []error
	for _, v := range j.Volumes {
		missed, err := v.Late.missed()
		if err == nil && len(missed) > 0 {
			o := job.Overrun{Node: node, Dir: v.Store.Dirs()[0], Files: v.Late.openPaths(writers, overrunFiles)}
			if !inPlayback {
				o.Epoch = v.Late.cure(missed)
			}
			err = v.Late.report(o)
		}
		if err == nil {
			v.Late.did.claims = append(v.Late.did.claims, missed...)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// cure returns the epoch whose journal covers all that the programs did after some playbacks, 0 for
// none. A playback keeps the records of its own epoch. It removes later journals, so a file that was
// opened under one of those has no record any more.
func (l *lateWrites) cure(playbacks []string) (to job.Epoch) {
	for i, claim := range playbacks {
		name, err := vfs.ReadLink(l.v.Store.Place.FD, claim)
		n, ok := store.EpochNamed(strings.TrimSuffix(name, WithFiles))
		if err != nil || !ok {
			return 0
		}
		if i == 0 || n < to {
			to = n
		}
	}
	if slices.ContainsFunc(l.did.epochs, func(n job.Epoch) bool { return n > to && !l.v.Store.Has(n) }) {
		return 0
	}
	return to
}

// report stores an overrun, with as many of its paths as a link holds.
func (l *lateWrites) report(o job.Overrun) error {
	for {
		text, err := json.Marshal(o)
		switch {
		case err != nil:
			return err
		case len(text) <= overrunMax || o.Dir == "":
			return l.v.Store.WithRoom(func() error { return l.v.Store.Disk.Symlink(string(text), l.v.Store.Place.FD, overrun+rand.Text()) })
		case len(o.Files) > 0:
			o.Files = o.Files[:len(o.Files)-1]
		default:
			o.Dir = ""
		}
	}
}

// Overruns returns what nodes have confessed, and no playback has undone since.
//
// Expected errors: those of the file system.
func (j *Recorder) Overruns() (all []job.Overrun, err error) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, v := range j.Volumes {
		more, failed := v.Late.Overruns()
		all, err = append(all, more...), errors.Join(err, failed)
	}
	return all, err
}

func (l *lateWrites) Overruns() (all []job.Overrun, err error) {
	names, err := l.v.Store.Links(overrun)
	for _, name := range names {
		text, err := vfs.ReadLink(l.v.Store.Place.FD, name)
		if vfs.Vanished(err) {
			continue
		}
		var o job.Overrun
		if err == nil {
			err = json.Unmarshal([]byte(text), &o)
		}
		if err != nil {
			return all, fmt.Errorf("%s/%s: %w", l.v.Store.Place.Path, name, err)
		}
		if o.ID = name; o.Dir == "" {
			o.Dir = l.v.Store.Dirs()[0]
		}
		all = append(all, o)
	}
	return all, err
}

// Undone removes the reports that a playback to an epoch has dealt with. They were made before it began.
func (l *lateWrites) Undone(before []job.Overrun, to job.Epoch) {
	for _, o := range before {
		if o.Epoch > 0 && to <= o.Epoch {
			_ = l.v.Store.Disk.Unlink(l.v.Store.Place.FD, o.ID) // else it is found again, and the user is warned
		}
	}
}
