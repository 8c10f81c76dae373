package journal

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// player plays the journal of an epoch back. Every step moves closer to the epoch's state and is
// idempotent, so a playback that is killed midway can be restarted from the beginning.
type player struct {
	index index

	ctx   context.Context
	e     *diskEpoch
	disk  disk
	saved savedContents
	plan  *plan
	notes []string

	seen    map[fileID]bool // directories that were cleared
	changed map[fileID]bool // directories in which a name gets another file, or none
	lacks   map[fileID]int  // names that lack their file
	ready   map[fileID]bool // files that are already restored

	restored map[fileID]string // paths, for recordRewrites
}

// newPlayer takes a nil plan if the journal is only read.
func newPlayer(ctx context.Context, e *diskEpoch, pl *plan) *player {
	p := &player{ctx: ctx, e: e, disk: e.v.disk, plan: pl, restored: map[fileID]string{}}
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
	if !p.index.whole && len(p.notes) == 0 {
		p.note("files in %s may not be rolled back: parts of the journal %s were removed or could not be written", p.e.v.dirs()[0], p.e.v.place.path)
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
	p.seen, p.lacks, p.ready, p.changed = map[fileID]bool{}, map[fileID]int{}, map[fileID]bool{}, map[fileID]bool{}
	err := p.index.read(p.e)
	for _, rec := range p.index.losses {
		if text, ok := strings.CutPrefix(rec, inDoubt); ok && p.plan != nil {
			p.plan.notes = append(p.plan.notes, job.Note{Kind: job.NoteDoubt, Text: text})
		} else {
			p.notes = append(p.notes, rec)
		}
	}
	return err
}

// eachTop calls do for each directory whose parent has no record.
func (p *player) eachTop(do func(d folder) error) error {
	for _, id := range slices.SortedFunc(maps.Keys(p.index.tops), func(a, b fileID) int { return strings.Compare(p.index.tops[a], p.index.tops[b]) }) {
		d, err := p.e.v.at(unix.AT_FDCWD).open(p.topPath(id))
		if err == unix.ENOENT || err == unix.ENOTDIR {
			continue // moved: it will be found elsewhere
		}
		if err != nil {
			if err = p.spare(err, "%s stays as it is", p.index.tops[id]); err != nil {
				return fmt.Errorf("%s: %w", p.index.tops[id], err)
			}
			continue
		}
		if d.id == id {
			err = do(d)
		}
		d.close()
		if err != nil {
			return err
		}
	}
	return nil
}

// clear moves files that are at wrong names into the journal.
func (p *player) clear(d folder) error {
	if p.seen[d.id] {
		return nil
	}
	p.seen[d.id] = true
	if p.e.v.remote {
		_, _ = fresh(d.fd, "")
	}
	if err := p.loosen(d); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.index.names[d.id])) {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		if err := p.spare(p.clearName(d, name, p.index.names[d.id][name]), "%s/%s could not be taken away", d.path, name); err != nil {
			return fmt.Errorf("%s/%s: %w", d.path, name, err)
		}
	}
	return nil
}

func (p *player) clearName(d folder, name string, want fileID) error {
	if p.e.v.remote {
		askAgain(d.fd, name)
	}
	f, err := d.look(name)
	if err != nil {
		return err
	}
	if f.id == want {
		if f.is(unix.S_IFDIR) {
			return p.within(d, name, p.clear)
		}
		return nil
	}
	if want != nothing {
		p.lacks[want]++
	}
	if f.id == nothing {
		return nil
	}
	_, ours := p.index.inodes[f.id]
	if !ours && !p.e.v.covers(d.path+"/"+name) && !below(d.path, p.e.v.place.path) && !p.e.has(record(made, f.id)) {
		return nil // outside, made by others or by the job itself, which will replace it; it cannot replace a directory
	}
	if !ours && want != nothing {
		if lost, err := p.isGone(want); lost || err != nil {
			return p.leaveNewer(d, name, f, err)
		}
	}
	if !ours && !p.index.whole {
		p.note("%s/%s may be older than the epoch, and stays", d.path, name)
		if want == nothing {
			return nil
		}
		return p.disk.rename(d.fd, name, d.fd, name+".lampause-"+string(f.id), 0)
	}
	if !ours {
		if want != nothing { // it stands in for the job's, and goes unless it holds something
			delete(p.plan.makers, f.id)
		}
		if others, err := p.ofOthers(d, name, f); others || err != nil {
			return p.goRound(d, name, f, want, err)
		}
	}
	err = p.takeAway(d, name, f)
	p.changed[d.id] = p.changed[d.id] || err == nil
	return err
}

// leaveNewer leaves in place what replaced a file that is gone, but takes files of the epoch out of it.
func (p *player) leaveNewer(d folder, name string, f file, err error) error {
	if err != nil {
		return err
	}
	p.note("%s/%s stays as it is: the file that was there is gone", d.path, name)
	if f.is(unix.S_IFDIR) {
		return p.within(d, name, p.sift)
	}
	return nil
}

// moveIn moves a file or directory into the journal.
func (p *player) moveIn(d folder, name string, f file) error {
	kept := record(files, f.id)
	if k, err := p.e.dir.look(kept); err != nil || k.id == f.id {
		if err != nil {
			return err
		}
		if err = p.disk.unlink(d.fd, name); err == unix.EBUSY && isSilly(name) {
			return nil
		}
		return err // another name of the same file
	}
	return p.disk.moveDir(d.fd, name, f, p.e.dir.fd, kept)
}

// within calls do in a subdirectory.
func (p *player) within(d folder, name string, do func(folder) error) error {
	sub, err := d.open(name)
	if err != nil {
		return err
	}
	defer sub.close()
	return do(sub)
}

// loosen makes a directory writable for its owner. The mode is restored when the directory is filled.
func (p *player) loosen(d folder) error {
	if unix.Faccessat(d.fd, ".", unix.R_OK|unix.W_OK|unix.X_OK, unix.AT_EACCESS) == nil {
		return nil
	}
	if _, ok := p.index.inodes[d.id]; !ok && !below(d.path, p.e.v.place.path) {
		return nil // the next step reports the error
	}
	err := p.disk.do("chmod", func() error { return unix.Chmod(procfs.OwnFD(d.fd), 0o700) })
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
		all, err := list(p.e.dir.fd, files)
		if err != nil {
			return err
		}
		for _, id := range all {
			if p.seen[fileID(id)] {
				continue
			}
			f, err := p.e.dir.look(record(files, fileID(id)))
			if err != nil {
				return err
			}
			p.seen[f.id] = true
			if !f.is(unix.S_IFDIR) {
				continue
			}
			again = true
			do := p.sift
			if _, ok := p.index.inodes[f.id]; ok {
				p.seen[f.id] = false
				do = p.clear
			}
			if err := p.within(p.e.dir, record(files, f.id), do); err != nil {
				return err
			}
		}
	}
	return nil
}

// sift takes the files of the epoch out of a directory that is newer.
func (p *player) sift(d folder) error {
	if err := p.loosen(d); err != nil {
		return err
	}
	all, err := list(d.fd, "")
	if err != nil {
		return p.spare(err, "%s is closed to us: what is in it stays there", d.path)
	}
	slices.Sort(all)
	for _, name := range all {
		f, err := d.look(name)
		if err != nil {
			return err
		}
		if _, ok := p.index.inodes[f.id]; ok {
			err = p.takeAway(d, name, f)
		} else if f.is(unix.S_IFDIR) {
			err = p.within(d, name, p.sift)
		}
		if err != nil {
			return fmt.Errorf("%s/%s: %w", d.path, name, err)
		}
	}
	return nil
}

// topPath returns where to look for a directory whose parent has no record.
func (p *player) topPath(id fileID) string {
	v := p.e.v
	if i := slices.IndexFunc(v.roots, func(r folder) bool { own, _, _ := v.at(r.fd).identify(""); return own == id }); i >= 0 {
		return v.follow(v.roots[i].path)
	}
	return p.index.tops[id]
}

// isGone reports whether a file was given up and cannot be recreated.
func (p *player) isGone(id fileID) (bool, error) {
	for _, in := range []struct {
		dir  int
		rec  string
		gone bool
	}{{p.e.v.place.fd, record(gone, id), true}, {p.e.dir.fd, record(files, id), false}, {p.e.dir.fd, record(contents, id), false}} {
		if f, err := look(in.dir, in.rec); err != nil || (f.id != nothing) != in.gone {
			return false, err
		}
	}
	return true, nil
}
