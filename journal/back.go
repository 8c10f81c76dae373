package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/journal/internal/gate"
)

// played is the suffix of the link that is created beside a claim's link once its playback is done.
const played = ".played"

// back plays the journals of a volume back, unless another node has the claim.
func (v *volume) back(ctx context.Context, to job.Epoch, claim string) (notes []job.Note, err error) {
	v.forget()
	v.inUse.Store(false)
	v.claim = claimed + claim
	text := epochName(to)
	if v.late.knowsFiles(to) {
		text += withFiles
	}
	taken := v.j.disk.symlink(text, v.place.fd, v.claim)
	if taken != nil && taken != unix.EEXIST {
		return nil, taken
	}
	if err := v.late.joined(to); err != nil || taken != nil {
		return nil, err
	}
	mark, err := v.markPlaying(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = mark.Close() }()
	if !v.has(to) {
		if err := v.resume(ctx, mark); err != nil { // a playback from the job's former life
			return nil, err
		}
		return v.stay(to)
	}
	defer v.forget()
	overruns, _ := v.late.overruns() // those that cannot be read stay
	if notes, err = v.playTo(ctx, mark, to, v.j.onConflict); err == nil {
		if len(notes) == 0 { // else what was overrun may be among the files that stay
			v.late.undone(overruns, to)
		}
		_ = unix.Symlinkat("-", v.place.fd, v.claim+played) // without it a node frees room only after its next change
	}
	return notes, err
}

// stay drops the journals of a former life of the job, whose epoch numbers differ from those it has
// used elsewhere since then.
func (v *volume) stay(to job.Epoch) (notes []job.Note, err error) {
	links, _ := v.links(voidPrefix) // else drop fails, too
	err = v.drop(func(job.Epoch) bool { return true })
	if len(v.roots) == 0 && len(links) == 0 && err == nil { // the job has not been to that disk since
		return nil, errors.Join(v.make(to), v.retire())
	}
	for _, dir := range v.dirs() {
		notes = append(notes, job.Notef(job.NoteDirectory, "files in %s stay as they are: nobody noted how they were at epoch %d", dir, to))
	}
	return notes, err
}

// playTo plays the epochs back one by one, newest first. Until it succeeds, mark records that the
// playback is unfinished.
func (v *volume) playTo(ctx context.Context, mark *os.File, to job.Epoch, on job.OnConflict) (notes []job.Note, err error) {
	gate.Dir{FD: v.peers.fd, Remote: v.remote}.Reset()
	all, err := v.epochs()
	if err != nil {
		return nil, err
	}
	if !slices.Contains(all, to) { // it was given up while we waited
		return nil, errors.Join(ErrUnknownEpoch, v.j.disk.truncate(mark, 0))
	}
	pl, err := v.plan(ctx, to, on)
	if err != nil {
		return nil, err
	}
	defer func() { notes = append(notes, pl.notes...) }()
	if err := v.markTarget(mark, to); err != nil {
		return nil, err
	}
	if err := v.dropStop(); err != nil {
		return nil, err
	}
	for _, n := range slices.Backward(all) {
		if n < to {
			break
		}
		more, err := v.play(ctx, pl, n, n == to)
		notes = append(notes, job.Notes(job.NoteFile, more...)...)
		if err != nil {
			return notes, fmt.Errorf("epoch %d: %w", n, err)
		}
	}
	if err := v.retire(); err != nil {
		return notes, err
	}
	return notes, v.j.disk.truncate(mark, 0)
}

// play restores the state of one epoch, starting from the state of the next.
func (v *volume) play(ctx context.Context, pl *plan, n job.Epoch, keep bool) ([]string, error) {
	e, err := v.open(n)
	if err != nil {
		return nil, err
	}
	defer e.close()
	p := &player{ctx: ctx, e: e, disk: v.j.disk, plan: pl, restored: map[fileID]string{}}
	if err := p.run(); err != nil {
		return p.notes, err
	}
	if !keep {
		return p.notes, e.discard(n, p.notes)
	}
	// The records remain valid.
	for _, sub := range []string{files, copying} {
		if err := v.discard(e.dir.fd, sub); err != nil {
			return p.notes, err
		}
		if err := v.j.disk.mkdir(e.dir.fd, sub); err != nil {
			return p.notes, err
		}
	}
	gate.Contention{Dir: gate.Dir{FD: e.dir.fd, Remote: v.remote}}.Reset()
	if !v.alone && !v.j.found { // before other nodes come
		if err := v.withRoom(e.table.UseLinks); err != nil {
			return p.notes, err
		}
	}
	return p.notes, e.restartEvidence()
}

// player plays the journal of an epoch back. Every step moves closer to the epoch's state and is
// idempotent, so a playback that is killed midway can be restarted from the beginning.
type player struct {
	ctx   context.Context
	e     *epoch
	disk  disk
	plan  *plan
	notes []string

	names   map[fileID]map[string]fileID // by directory
	inodes  map[fileID]attributes
	tops    map[fileID]string
	seen    map[fileID]bool   // directories that were cleared
	changed map[fileID]bool   // directories in which a name gets another file, or none
	lacks   map[fileID]int    // names that lack their file
	ready   map[fileID]bool   // files that are already restored
	again   map[fileID]fileID // files that are gone, and what was made in their place
	whole   bool              // no record is missing: a file without one is new

	restored map[fileID]string // paths, for recordRewrites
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
	if !p.whole && len(p.notes) == 0 {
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
	p.names, p.inodes, p.tops = map[fileID]map[string]fileID{}, map[fileID]attributes{}, map[fileID]string{}
	p.seen, p.lacks, p.ready = map[fileID]bool{}, map[fileID]int{}, map[fileID]bool{}
	p.again, p.changed = map[fileID]fileID{}, map[fileID]bool{}
	var damaged error
	err := errors.Join(
		p.records(again, func(id fileID, text string) { p.again[id] = fileID(text) }),
		p.records(tops, func(id fileID, text string) { p.tops[id] = text }),
		p.records(inodes, func(id fileID, text string) {
			a, err := parseAttributes(text)
			p.inodes[id], damaged = a, cmp.Or(damaged, err)
		}),
		p.records(losses, func(_ fileID, rec string) {
			if text, ok := strings.CutPrefix(rec, inDoubt); ok && p.plan != nil {
				p.plan.notes = append(p.plan.notes, job.Note{Kind: job.NoteDoubt, Text: text})
			} else {
				p.notes = append(p.notes, rec)
			}
		}),
		p.records(names, func(dir fileID, _ string) { p.names[dir] = map[string]fileID{} }))
	for dir, in := range p.names {
		err = cmp.Or(err, p.records(record(names, dir), func(name fileID, text string) { in[veil(string(name))] = p.now(fileID(text)) }))
	}
	w, unseen := p.e.dir.look(whole)
	p.whole = w.id != nothing
	return cmp.Or(err, damaged, unseen)
}

// records goes through those of a kind or group, in order.
func (p *player) records(group string, each func(id fileID, text string)) error {
	all, err := p.e.table.List(group)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		each(fileID(name), all[name])
	}
	return err
}

// eachTop calls do for each directory whose parent has no record.
func (p *player) eachTop(do func(d folder) error) error {
	for _, id := range slices.SortedFunc(maps.Keys(p.tops), func(a, b fileID) int { return strings.Compare(p.tops[a], p.tops[b]) }) {
		d, err := p.e.v.at(unix.AT_FDCWD).open(p.topPath(id))
		if err == unix.ENOENT || err == unix.ENOTDIR {
			continue // moved: it will be found elsewhere
		}
		if err != nil {
			if err = p.spare(err, "%s stays as it is", p.tops[id]); err != nil {
				return fmt.Errorf("%s: %w", p.tops[id], err)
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
	for _, name := range slices.Sorted(maps.Keys(p.names[d.id])) {
		if err := p.ctx.Err(); err != nil {
			return err
		}
		if err := p.spare(p.clearName(d, name, p.names[d.id][name]), "%s/%s could not be taken away", d.path, name); err != nil {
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
	_, ours := p.inodes[f.id]
	if !ours && !p.e.v.covers(d.path+"/"+name) && !below(d.path, p.e.v.place.path) && !p.e.has(record(made, f.id)) {
		return nil // outside, made by others or by the job itself, which will replace it; it cannot replace a directory
	}
	if !ours && want != nothing {
		if lost, err := p.isGone(want); lost || err != nil {
			return p.leaveNewer(d, name, f, err)
		}
	}
	if !ours && !p.whole {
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
	if _, ok := p.inodes[d.id]; !ok && !below(d.path, p.e.v.place.path) {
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
			if _, ok := p.inodes[f.id]; ok {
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
		if _, ok := p.inodes[f.id]; ok {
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
