package playback

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// player plays the journal of an epoch back. Every step moves closer to the epoch's state and is
// idempotent, so a playback that is killed midway can be restarted from the beginning.
type player struct {
	index store.Index

	ctx   context.Context //nolint:containedctx // a player lives within one call
	e     *store.Epoch
	disk  vfs.Disk
	saved savedContents
	plan  *plan
	notes []string

	seen    map[vfs.ID]bool // directories that were cleared
	changed map[vfs.ID]bool // directories in which a name gets another file, or none
	lacks   map[vfs.ID]int  // names that lack their file
	ready   map[vfs.ID]bool // files that are already restored
	ousted  map[vfs.ID]bool // files whose names stay with the files of others

	restored map[vfs.ID]string // paths, for recordRewrites
}

// newPlayer takes a nil plan if the journal is only read.
func newPlayer(ctx context.Context, e *store.Epoch, pl *plan) *player {
	p := &player{ctx: ctx, e: e, disk: e.Volume.Disk, plan: pl, ousted: map[vfs.ID]bool{}, restored: map[vfs.ID]string{}}
	p.saved = savedContents{e: e, disk: p.disk, canceled: ctx.Err, note: p.note}
	return p
}

func (p *player) run() error {
	if err := p.adoptAll(); err != nil {
		return err
	}
	if err := p.load(); err != nil {
		return err
	}
	claimed, err := claimDeparted(p)
	if claimed && err == nil {
		p.notes, err = nil, p.load()
	}
	if err != nil {
		return err
	}
	if !p.index.Whole && len(p.notes) == 0 {
		p.note("files in %s may not be rolled back: parts of the journal %s were removed or could not be written", p.e.Volume.Dirs()[0], p.e.Volume.Place.Path)
	}
	if err := p.restoreLeftovers(); err != nil {
		return err
	}
	if err := p.takeLeft(); err != nil {
		return err
	}
	if err := p.eachTop(p.clear); err != nil {
		return err
	}
	if err := p.clearMoved(); err != nil {
		return err
	}
	p.missGone()
	if err := findUnrecorded(p); err != nil {
		return err
	}
	if err := p.makeTops(); err != nil {
		return err
	}
	if err := p.eachTop(p.fill); err != nil {
		return err
	}
	if err := p.leave(); err != nil {
		return err
	}
	return p.recordRewrites()
}

// load reads the records.
func (p *player) load() error {
	p.seen, p.lacks, p.ready, p.changed = map[vfs.ID]bool{}, map[vfs.ID]int{}, map[vfs.ID]bool{}, map[vfs.ID]bool{}
	err := p.index.Read(p.e)
	for _, rec := range p.index.Losses {
		if text, ok := strings.CutPrefix(rec, store.InDoubt); ok && p.plan != nil {
			p.plan.notes = append(p.plan.notes, job.Note{Kind: job.NoteFile, Text: text})
		} else {
			p.notes = append(p.notes, rec)
		}
	}
	return err
}

// eachTop calls do for each directory whose parent has no record.
func (p *player) eachTop(do func(d vfs.Dir) error) error {
	for _, id := range slices.SortedFunc(maps.Keys(p.index.Tops), func(a, b vfs.ID) int { return strings.Compare(p.index.Tops[a], p.index.Tops[b]) }) {
		d, err := p.e.Volume.At(unix.AT_FDCWD).Open(p.topPath(id))
		if err == unix.ENOENT || err == unix.ENOTDIR {
			continue // moved: it will be found elsewhere
		}
		if err != nil {
			if err = p.spare(err, "%s stays as it is", p.index.Tops[id]); err != nil {
				return fmt.Errorf("%s: %w", p.index.Tops[id], err)
			}
			continue
		}
		if d.ID == id {
			err = do(d)
		}
		d.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// clear moves files that are at wrong names into the journal.
func (p *player) clear(d vfs.Dir) error {
	if p.seen[d.ID] {
		return nil
	}
	p.seen[d.ID] = true
	if p.e.Volume.Remote {
		_, _ = vfs.StatFresh(d.FD, "")
	}
	if err := p.loosen(d); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.index.Names[d.ID])) {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		if err := p.spare(p.clearName(d, name, p.index.Names[d.ID][name]), "%s/%s could not be taken away", d.Path, name); err != nil {
			return fmt.Errorf("%s/%s: %w", d.Path, name, err)
		}
	}
	return nil
}

func (p *player) clearName(d vfs.Dir, name string, want vfs.ID) error {
	if p.e.Volume.Remote {
		vfs.AskAgain(d.FD, name)
	}
	f, err := d.Look(name)
	if err != nil {
		return err
	}
	if f.ID == want {
		if f.Is(unix.S_IFDIR) {
			return p.within(d, name, p.clear)
		}
		return nil
	}
	if want != vfs.Nothing {
		p.lacks[want]++
	}
	if f.ID == vfs.Nothing {
		return nil
	}
	_, ours := p.index.Inodes[f.ID]
	if !ours && !p.e.Volume.Covers(d.Path+"/"+name) && !vfs.Below(d.Path, p.e.Volume.Place.Path) && !p.e.Has(store.Record(store.Made, f.ID)) {
		return nil // outside, made by others or by the job itself, which will replace it; it cannot replace a directory
	}
	if !ours && want != vfs.Nothing {
		if lost, err := p.isGone(want); lost || err != nil {
			return p.leaveNewer(d, name, f, err)
		}
	}
	if !ours && !p.index.Whole {
		p.note("%s/%s may be older than the epoch, and stays", d.Path, name)
		if want == vfs.Nothing {
			return nil
		}
		return p.disk.Rename(d.FD, name, d.FD, name+".lampause-"+string(f.ID), 0)
	}
	if !ours {
		if want != vfs.Nothing { // it stands in for the job's, and goes unless it holds something
			p.plan.nameTakenLock(d.Path+"/"+name, f.ID)
			delete(p.plan.makers, f.ID)
		}
		if want != vfs.Nothing && f.Is(unix.S_IFREG) && !p.leaves(f.ID) && !p.foreign(f) { // even if it is locked
			return p.freeName(d, name, f)
		}
		if others, err := p.ofOthers(d, name, f); others || err != nil {
			return p.goRound(d, name, f, want, err)
		}
	}
	return p.freeName(d, name, f)
}

// freeName frees a name for what it led to at the epoch.
func (p *player) freeName(d vfs.Dir, name string, f vfs.File) error {
	err := p.takeAway(d, name, f)
	p.changed[d.ID] = p.changed[d.ID] || err == nil
	return err
}

// leaveNewer leaves in place what replaced a file that is gone, but takes files of the epoch out of it.
func (p *player) leaveNewer(d vfs.Dir, name string, f vfs.File, err error) error {
	if err != nil {
		return err
	}
	p.note("%s/%s stays as it is: the file that was there is gone", d.Path, name)
	if f.Is(unix.S_IFDIR) {
		return p.within(d, name, p.sift)
	}
	return nil
}

// moveIn moves a file or directory into the journal.
func (p *player) moveIn(d vfs.Dir, name string, f vfs.File) error {
	kept := store.Record(store.Files, f.ID)
	if k, err := p.e.Dir.Look(kept); err != nil || k.ID == f.ID {
		if err != nil {
			return err
		}
		if err = p.disk.Unlink(d.FD, name); errors.Is(err, unix.EBUSY) && vfs.IsSilly(name) {
			return nil
		}
		return err // another name of the same file
	}
	return p.disk.MoveDir(d.FD, name, f, p.e.Dir.FD, kept)
}

// within calls do in a subdirectory.
func (p *player) within(d vfs.Dir, name string, do func(vfs.Dir) error) error {
	sub, err := d.Open(name)
	if err != nil {
		return err
	}
	defer sub.Close()
	return do(sub)
}

// loosen makes a directory writable for its owner. The mode is restored when the directory is filled.
func (p *player) loosen(d vfs.Dir) error {
	if unix.Faccessat(d.FD, ".", unix.R_OK|unix.W_OK|unix.X_OK, unix.AT_EACCESS) == nil {
		return nil
	}
	if _, ok := p.index.Inodes[d.ID]; !ok && !vfs.Below(d.Path, p.e.Volume.Place.Path) {
		return nil // the next step reports the error
	}
	err := p.disk.Do("chmod", func() error { return unix.Chmod(procfs.OwnFD(d.FD), 0o700) })
	if err == unix.EPERM {
		return nil
	}
	return err
}

// clearMoved goes through the directories that were taken away, until none is left: the files of
// the epoch in them are needed elsewhere.
func (p *player) clearMoved() error {
	for again := true; again; {
		again = false
		all, err := vfs.List(p.e.Dir.FD, store.Files)
		if err != nil {
			return err
		}
		for _, id := range all {
			if p.seen[vfs.ID(id)] {
				continue
			}
			f, err := p.e.Dir.Look(store.Record(store.Files, vfs.ID(id)))
			if err != nil {
				return err
			}
			p.seen[f.ID] = true
			if !f.Is(unix.S_IFDIR) {
				continue
			}
			again = true
			do := p.sift
			if _, ok := p.index.Inodes[f.ID]; ok {
				p.seen[f.ID] = false
				do = p.clear
			}
			if err := p.within(p.e.Dir, store.Record(store.Files, f.ID), do); err != nil {
				return err
			}
		}
	}
	return nil
}

// sift takes the files of the epoch out of a directory that is newer.
func (p *player) sift(d vfs.Dir) error {
	if err := p.loosen(d); err != nil {
		return err
	}
	all, err := vfs.List(d.FD, "")
	if err != nil {
		return p.spare(err, "%s is closed to us: what is in it stays there", d.Path)
	}
	slices.Sort(all)
	for _, name := range all {
		f, err := d.Look(name)
		if err != nil {
			return err
		}
		if _, ok := p.index.Inodes[f.ID]; ok {
			err = p.takeAway(d, name, f)
		} else if f.Is(unix.S_IFDIR) {
			err = p.within(d, name, p.sift)
		}
		if err != nil {
			return fmt.Errorf("%s/%s: %w", d.Path, name, err)
		}
	}
	return nil
}

// topPath returns where to look for a directory whose parent has no record.
func (p *player) topPath(id vfs.ID) string {
	v := p.e.Volume
	if i := slices.IndexFunc(v.Roots, func(r vfs.Dir) bool { own, _, _ := v.At(r.FD).Identify(""); return own == id }); i >= 0 {
		return v.Follow(v.Roots[i].Path)
	}
	return p.index.Tops[id]
}

// isGone reports whether a file was given up and cannot be recreated.
func (p *player) isGone(id vfs.ID) (bool, error) {
	for _, in := range []struct {
		dir  int
		rec  string
		gone bool
	}{{p.e.Volume.Place.FD, store.Record(store.Gone, id), true}, {p.e.Dir.FD, store.Record(store.Files, id), false}, {p.e.Dir.FD, store.Record(store.Contents, id), false}} {
		if f, err := vfs.Look(in.dir, in.rec); err != nil || (f.ID != vfs.Nothing) != in.gone {
			return false, err
		}
	}
	return true, nil
}
