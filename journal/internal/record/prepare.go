package record

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/gate"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// exclusion says which other calls must not be pending beside one.
type exclusion int

const (
	sameNames exclusion = iota
	thisNode
	allNodes
)

func (exclusion) Error() string { return "the call has to wait for others" }

// preparation records what one call may change.
type preparation struct {
	j   *Recorder
	in  call.Intent
	res call.Result

	coveredOnly bool // other files are left to the caller
	resolves    bool // the caller resolves Name, which ends in a link
	repeats     bool // a name has moved, so no cache is trusted
	excludes    exclusion

	call *gate.Call // in the gate of v
	v    *Volume

	// Of one attempt.
	e        *Epoch
	from, to *spot
	arrived  []func() // to be called when the call has returned
}

// mostAttempts bounds how often a call's names are found to lead elsewhere.
const mostAttempts = 1000

// Prepare records what a call may change, for package witness. The caller finishes the result once the call has
// returned. Until then, the few calls that could spoil these records wait.
//
// Expected errors: one that says why the call could not be recorded; it is made all the same.
func (j *Recorder) Prepare(in call.Intent) (call.Result, error) {
	p := &preparation{j: j, in: in}
	if in.Op == call.Enter || in.Op == call.Lock {
		p.recordUse()
		return p.res, nil
	}
	err := p.run()
	return p.res, err
}

// PrepareCovered is Prepare for a caller that deals with the files outside of the journals itself.
func (j *Recorder) PrepareCovered(in call.Intent) (call.Result, error) {
	p := &preparation{j: j, in: in, coveredOnly: true}
	err := p.run()
	return p.res, err
}

func (p *preparation) run() (err error) {
	for attempts, stale := 0, 0; attempts < mostAttempts; attempts++ {
		if err = p.attempt(); errors.Is(err, vfs.ErrMoved) || errors.Is(err, unix.ESTALE) {
			p.repeats = true
		}
		var needs exclusion
		var uncovered *uncoveredError
		switch {
		case errors.As(err, &needs):
			p.leave()
			p.excludes = needs
		case errors.As(err, &uncovered):
			p.leave()
			p.j.trees.follow(uncovered.dir)
		case errors.Is(err, gate.ErrWaited):
			p.excludes = sameNames
		case errors.Is(err, unix.ESTALE) && stale < 2: // each attempt drops one directory from the cache
			stale++
		case errors.Is(err, errTwoVolumes):
			p.leave()
			return p.split()
		case !errors.Is(err, vfs.ErrMoved):
			return p.conclude(err)
		}
	}
	p.leave()
	return fmt.Errorf("%s: %w", p.in.Name.Path, err)
}

// ownErrors do not say that the program's call fails, too.
var ownErrors = []unix.Errno{unix.EMFILE, unix.ENFILE, unix.ENOMEM, unix.EIO, unix.EINTR}

// conclude takes the result of the last attempt.
func (p *preparation) conclude(err error) error {
	var errno unix.Errno
	switch {
	case err == nil && !p.res.Answered && p.call != nil:
		p.res.Pending = append(p.res.Pending, p.call)
	case err == nil, errors.Is(err, ErrOutside):
		p.leave()
	case errors.Is(err, errInJournal) && !p.coveredOnly && slices.Contains([]call.Op{call.Unlink, call.Permissions, call.Times}, p.in.Op):
		p.leave()
		p.res.Covered, p.res.Answered = true, true // chmod -R and find -delete mean the job's own files
	case errors.As(err, &errno) && !slices.Contains(ownErrors, errno): // of a look-up: the call fails, too
		p.leave()
		if p.res.Covered = true; errno == unix.ENOENT || errno == unix.ENOTDIR || errno == unix.ELOOP || errno == unix.EEXIST {
			p.res.Answered, p.res.Errno = p.answers(), errno
		}
	default:
		p.leave()
		return err
	}
	return nil
}

// answers reports whether a call that has to fail gets its error from us. If it were made, another process could
// make it succeed, unrecorded.
func (p *preparation) answers() bool { return !p.in.Unsure && p.in.Caller.Trusts() }

func (p *preparation) leave() {
	if p.call != nil {
		p.call.Finish()
	}
	p.call, p.v = nil, nil
}

// attempt resolves the names, and records the call unless they have moved.
func (p *preparation) attempt() (err error) {
	p.j.mu.RLock()
	defer p.j.mu.RUnlock()
	if len(p.j.Volumes) == 0 {
		return ErrOutside
	}
	if p.in.Name.Path == "" && p.in.Name.Via != "" && p.in.Op != call.Link && p.changesNewFile() {
		return nil
	}
	switches := p.j.switches.Load()
	defer func() { p.endAttempt(err) }()
	v, err := p.resolve()
	switch {
	case err != nil:
		return err
	case v == nil:
		return p.outside()
	}
	if err := p.admit(v); err != nil {
		return err
	}
	if p.j.switches.Load() != switches {
		p.resolves = false
		return vfs.ErrMoved
	}
	p.res.Covered, p.res.Sleeps = true, !v.Store.Remote
	if p.e = v.current(); p.e == nil {
		v.Late.changed(nil)
		return p.withoutEpoch()
	}
	if err := p.record(); err != nil {
		return err
	}
	p.e.commit(p.from)
	v.Late.changed(p.e)
	return nil
}

func (p *preparation) endAttempt(err error) {
	for _, done := range p.arrived {
		if err == nil && !p.res.Answered {
			p.call.After(done)
		} else {
			done()
		}
	}
	if p.e != nil {
		p.e.close()
		if p.v.Store.Space.Added.IsNotable() { // the program goes on only once it has the room that it may count on
			p.v.Store.Space.Ease()
		}
	}
	p.from.close()
	p.to.close()
	p.e, p.from, p.to, p.arrived = nil, nil, nil, nil
}

// changesNewFile reports whether a descriptor is of a file that the job has just created, which needs no record.
func (p *preparation) changesNewFile() bool {
	id, mount := identifyVia(p.in.Name.Dir, p.in.Name.Via)
	for _, v := range p.j.Volumes {
		if id == vfs.Nothing || v.Store.Mount != mount || v.Store.IDs != nil {
			continue
		}
		if e := v.current(); e != nil {
			created := e.Watcher.Created(string(id)) && !e.Store.Table.Knows(store.Record(store.Inodes, id)) // an old file may have taken its name
			if e.close(); created {
				p.res.Covered = true
				return true
			}
		}
	}
	return false
}

// errTwoVolumes says that the names of a call are in different quota trees of one mount.
var errTwoVolumes = errors.New("the names have different journals")

// resolve finds the spots of the call, and the volume whose journal takes it. One of two names may be outside: files
// that a job moves in or out are rolled back, too.
func (p *preparation) resolve() (_ *Volume, err error) {
	if p.from, err = p.find(&p.in.Name, p.in.Follow, p.resolves || p.in.Follow && p.in.Op == call.Link); errors.Is(err, ErrOutside) && p.in.Op == call.Link && p.in.Name.Path == "" {
		p.from, err = &spot{Entry: vfs.Entry{Dir: vfs.Dir{FD: p.in.Name.Dir}}, lent: true}, nil // O_TMPFILE
		p.from.Dir.ID, p.from.Dir.Mount, _ = vfs.Identify(p.in.Name.Dir, "")
	}
	if err != nil {
		return nil, err
	}
	if p.in.Op != call.Rename && p.in.Op != call.Link {
		return p.from.v, nil
	}
	if p.to, err = p.find(&p.in.To, false, false); err != nil {
		if p.in.Op == call.Link { // the kernel looks at its source first
			if failed := p.from.look(false); failed != nil || p.from.slashed {
				err = ErrOutside
			} else if p.from.File.ID == vfs.Nothing {
				err = unix.ENOENT
			}
		}
		return nil, err
	}
	v := p.from.v
	switch {
	case p.from.asCalled().Dir.Mount != p.to.asCalled().Dir.Mount:
		return nil, ErrOutside // EXDEV
	case v == nil && p.to.v == nil:
		return nil, nil
	case p.from.uncovered:
		return nil, &uncoveredError{p.from.Dir.Path}
	case p.to.uncovered:
		return nil, &uncoveredError{p.to.Dir.Path}
	case v == nil:
		return p.to.v, p.from.within(p.to.v)
	case p.to.v == nil:
		return v, p.to.within(v)
	case v != p.to.v:
		return nil, errTwoVolumes
	}
	return v, nil
}

// find returns the spot of a name.
func (p *preparation) find(name *call.Name, follow, resolves bool) (s *spot, err error) {
	var key dirKey
	switches := p.j.switches.Load()
	if !resolves && !p.repeats {
		if s, key = p.j.dirs.find(*name, switches); s != nil {
			return s, p.j.classify(s)
		}
	}
	if *name, err = p.in.Caller.Open(*name); err != nil {
		return nil, err
	}
	n := *name
	if n.Path != "" && !resolves {
		if s, err = spotAt(n.Dir, n.Path); err == nil {
			found := s.Dir
			if err = p.j.classify(s); err == nil && s.v != nil {
				p.j.dirs.add(key, found, switches)
			}
			return s, err
		}
	}
	if errors.Is(err, errNoName) && p.in.Op != call.Permissions && p.in.Op != call.Times {
		return nil, ErrOutside // the call fails, or changes nothing
	}
	if n.Path != "" {
		if n, err = p.in.Caller.Resolve(n, follow); err != nil {
			return nil, err
		}
	}
	if n.Path != "" {
		s, err = spotAt(n.Dir, n.Path)
	} else if s, err = spotOf(n.Dir); errors.Is(err, ErrOutside) && p.in.Op == call.Link {
		p.in.Name = n
	}
	if errors.Is(err, errNoName) {
		err = ErrOutside
	}
	if err != nil {
		return nil, err
	}
	if s.Name == "" && (name.Path != "" || p.in.Op != call.Overwrite) { // a checkpoint names those that are open for writing
		if named := findOtherName(p.j, s); named != nil {
			return named, nil
		}
	}
	return s, p.j.classify(s)
}

// admit takes the call through the gate of its volume.
func (p *preparation) admit(v *Volume) (err error) {
	if p.v != v {
		p.leave()
		if p.excludes == sameNames {
			p.call = v.gate.Enter()
		} else if p.call, err = v.gate.EnterAlone(context.Background(), p.excludes == allNodes); err != nil {
			return err
		}
		if p.v = v; p.excludes == allNodes {
			v.announceBarrier()
		}
	}
	if p.to != nil {
		p.call.Claim(true, p.from.key(), p.to.key())
	} else {
		p.call.Claim(p.in.Op == call.Unlink || p.in.Op == call.Make && p.in.Flags == unix.S_IFLNK, p.from.key())
	}
	return nil
}

// split records a rename or link between two journals, which few file systems allow, as a change in each.
func (p *preparation) split() (err error) {
	from, to := p.in, p.in
	from.Op, from.Flags, from.From = call.Overwrite, 0, 0
	to.Op, to.Name, to.Flags, to.Follow = call.Unlink, p.in.To, 0, false
	parts := []call.Intent{from, to}
	if p.in.Op == call.Rename {
		from.Op = call.Unlink
		parts = append(parts, from)
	}
	for _, in := range parts {
		in.Unsure = true
		part := &preparation{j: p.j, in: in}
		err = errors.Join(err, part.run())
		part.res.Finish()
	}
	p.res.Covered = true
	return err
}

// lookAt finds out what the first name leads to. It returns vfs.ErrMoved if that is a link to follow.
func (p *preparation) lookAt(s *spot, remote bool) error {
	if err := s.look(remote); err != nil {
		return err
	}
	switch {
	case s.opened != 0 && (s.File.ID == vfs.Nothing || s.File.Stat.Ino != s.opened): // renamed while the call waited
		return vfs.ErrMoved
	case s.slashed && p.in.Op == call.Open: // it fails, as it is none of a directory
		return ErrOutside
	case s == p.from && s.File.Is(unix.S_IFLNK) && s.Name != "" && (p.in.Follow || s.slashed && p.in.Op >= call.Permissions) && p.in.Name.Path != "":
		p.resolves = true
		return vfs.ErrMoved
	case s.Name != "" && s.File.ID == vfs.Nothing && vfs.IsRemoved(s.Dir.FD, s.Dir.Path):
		return unix.ENOENT
	}
	return nil
}

// withoutEpoch is record while there is no journal.
func (p *preparation) withoutEpoch() error {
	if err := p.lookAt(p.from, false); err != nil {
		return err
	}
	if p.to != nil {
		_ = p.to.look(false) // else the call fails
	}
	p.res.MayGrow = p.mayGrow()
	if !p.reuseLeftover(p.from) && p.mustFail() == nil {
		p.trackScratch()
		if s := cmp.Or(p.to, p.from); p.to != nil || p.in.Op == call.Open && !updates(p.in.Flags) || s.File.ID == vfs.Nothing {
			p.v.logWritten(s.Path())
		} else if p.in.Op == call.Open && !p.opensOnly() || p.in.Op == call.Overwrite { // no watcher tells whether it is written
			p.v.writeLog().Wrote(s.Path())
		}
		if p.in.Op == call.Unlink || p.in.Op == call.Rename && p.in.Flags != unix.RENAME_EXCHANGE {
			p.v.writeLog().Removed(p.from.Path())
		}
	}
	return nil
}

// NeedsBlocks is Volume.NeedsBlocks for the volume of an open file.
func (j *Recorder) NeedsBlocks(fd int) bool {
	_, mount, _ := vfs.Identify(fd, "") // else it has none
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, v := range j.Volumes {
		if v.Store.Reaches(mount) {
			return v.Store.NeedsBlocks()
		}
	}
	return false
}
