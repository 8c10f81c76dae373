package journal

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/call"
)

// record saves what the call may change. Every step may be repeated, up to those that tell the watcher.
//
// Expected errors: errMoved; an exclusion that the call needs; the errno that it has to fail with.
func (p *preparation) record() error {
	s, remote := p.from, p.v.store.remote
	reopens := p.in.Op == call.Open && !exclusive(p.in.Flags) && remote && p.e.hasVisited(s) && p.e.watcher.Has(s.watched(), s.name)
	s.mayBeNew = remote && p.in.Op == call.Open && p.in.Flags&unix.O_CREAT != 0 && !p.e.hasVisited(s)
	if err := p.lookAt(s, remote && !reopens); err != nil {
		return err
	}
	if reopens && s.file.id == nothing {
		if err := p.lookAt(s, true); err != nil {
			return err
		}
	}
	if p.to != nil {
		if err := p.lookAt(p.to, remote); err != nil {
			return err
		}
	}
	if p.reuseLeftover(s) {
		return nil
	}
	if err := p.mustFail(); errors.Is(err, ErrOutside) || err != nil && p.answers() {
		return err
	}
	var err error
	switch p.in.Op {
	case call.Open:
		err = p.open()
	case call.Make:
		err = p.make()
	case call.Unlink:
		err = p.unlink()
	case call.Rename, call.Link:
		err = p.move()
	default:
		err = p.change()
	}
	if err == nil && !p.opensOnly() {
		p.trackScratch()
	}
	return err
}

// mustFail returns the error of a call that finds a name missing or taken. It returns ErrOutside if the call fails
// whatever it finds.
func (p *preparation) mustFail() error {
	s, creates := p.from, p.in.Op == call.Make || p.in.Op == call.Open && p.in.Flags&unix.O_CREAT != 0
	switch missing := s.file.id == nothing; {
	case s.slashed && creates && p.in.Flags != unix.S_IFDIR, s.slashed && p.in.Op == call.Unlink && p.in.Flags == 0:
		return ErrOutside
	case missing && (creates || p.in.Unsure):
		return nil
	case missing:
		return unix.ENOENT
	case p.in.Op == call.Make, p.in.Op == call.Open && exclusive(p.in.Flags):
		return unix.EEXIST
	case p.to == nil:
		return nil
	case p.in.Op == call.Link && (s.slashed || p.to.slashed):
		return ErrOutside
	case p.to.file.id != nothing && (p.in.Op == call.Link || p.in.Flags == unix.RENAME_NOREPLACE):
		return unix.EEXIST
	case p.to.file.id == nothing && p.in.Op == call.Rename && p.in.Flags == unix.RENAME_EXCHANGE:
		return unix.ENOENT
	}
	return nil
}

// updates reports whether an open with these flags leaves the contents, and can then change them in place.
func updates(flags int) bool {
	return flags&unix.O_ACCMODE != unix.O_RDONLY && flags&(unix.O_APPEND|unix.O_TRUNC) == 0
}

// opensOnly reports whether the call is an open that changes nothing.
func (p *preparation) opensOnly() bool {
	f, flags := p.from.file, p.in.Flags
	return p.in.Op == call.Open && f.id != nothing && !exclusive(flags) && (!f.is(unix.S_IFREG) || flags&(unix.O_ACCMODE|unix.O_TRUNC) == 0)
}

func (p *preparation) open() error {
	s, e, flags := p.from, p.e, p.in.Flags
	writes := flags&unix.O_ACCMODE != unix.O_RDONLY
	if p.opensOnly() {
		if p.res.Sleeps = true; e.passThrough(s) { // another file may take the name
			return errMoved
		}
		return nil
	}
	s.writes = s.file.is(unix.S_IFREG)
	if err := e.visit(s); err != nil {
		return err
	}
	var session access.Flags
	switch {
	case flags&unix.O_APPEND != 0:
		session = access.Appends
	case updates(flags) && s.file.id != nothing && s.file.st.Size > 0:
		session = access.Update
	}
	if flags&unix.O_TRUNC != 0 {
		session |= access.Emptied
	}
	if exclusive(flags) {
		session |= access.Exclusive
	}
	if s.old && s.file.is(unix.S_IFREG) {
		e.checkOldPart(s, session == access.Appends)
	}
	if err := p.keepForOpen(); err != nil {
		return err
	}
	p.res.MayGrow = p.mayGrow()
	if p.res.Watched && session == access.Update {
		session |= access.Announced
	}
	p.beginSession(s, session, writes)
	return nil
}

// mayGrow is call.Result.MayGrow. A file that is made for writing alone is filled from beginning to end.
func (p *preparation) mayGrow() bool {
	flags, f := p.in.Flags, p.from.file
	mode := flags & unix.O_ACCMODE
	inPlace := flags&unix.O_APPEND == 0 && (mode == unix.O_RDWR || mode == unix.O_WRONLY && flags&(unix.O_TRUNC|unix.O_EXCL) == 0)
	return p.in.Op == call.Open && inPlace && (f.id == nothing || f.is(unix.S_IFREG)) && p.v.store.needsBlocks()
}

// keepForOpen saves what the new descriptor could destroy, or has its writes announced.
func (p *preparation) keepForOpen() error {
	s, e, flags := p.from, p.e, p.in.Flags
	empties := flags&unix.O_TRUNC != 0
	if !s.old || !s.file.is(unix.S_IFREG) || exclusive(flags) || !empties && !updates(flags) || !e.store.mustCopy(s.file.id) {
		return nil
	}
	mode := uint32(unix.W_OK)
	if flags&unix.O_ACCMODE != unix.O_WRONLY {
		mode |= unix.R_OK
	}
	if err := unix.Faccessat(unix.AT_FDCWD, in(s.dir.fd, s.name), mode, unix.AT_EACCESS); oneFileError(err) && p.in.Caller.Trusts() {
		return ErrOutside // no copy for a call that fails
	}
	switch {
	case !empties && p.v.store.needsBlocks() && p.in.Caller.Watches(e.costOfCopy(s.file)):
		p.res.Watched = true
		p.v.announce(s.file.id)
		return nil
	case empties && s.file.takes() > p.j.env.quick && !p.v.store.remote && s.name != "" && p.answers():
		if p.excludes < p.v.everywhere() {
			return p.v.everywhere()
		}
		if p.in.Caller.Commit() && e.putInstead(s) {
			s.old = false
			e.watcher.Moving(string(s.file.id), access.Dir{}, "", s.watched())
			return s.look(false)
		}
	}
	return e.store.keepContents(&s.dirEntry)
}

// beginSession tells the watcher of a call that can write to a regular file.
func (p *preparation) beginSession(s *spot, flags access.Flags, opens bool) {
	if s.file.id != nothing && !s.file.is(unix.S_IFREG) {
		return
	}
	if s.name == "" || s.v == nil {
		flags |= access.Blind
	}
	if flags&access.Emptied != 0 && !s.file.last() {
		p.e.watcher.Linked(string(s.file.id))
	}
	session := p.e.watcher.Begin(s.watched(), s.name, s.file.found(), flags, opens)
	p.call.After(session.Returned)
	if flags&access.Update == 0 {
		p.v.logWritten(s.path())
	}
}

func (p *preparation) make() error {
	s := p.from
	if err := p.e.visit(s); err != nil {
		return err
	}
	// Paths of pending calls may have led through what had the name before.
	reused := !s.first && (p.v.store.alone || p.e.store.contention().WasVacated(contended(s)))
	var err error
	switch kind := p.in.Flags; {
	case kind == unix.S_IFREG:
		p.beginSession(s, 0, false)
		return nil
	case kind == unix.S_IFLNK:
		p.v.writeLog().Wrote(s.path())
		err = p.arrive(s, reused)
	case kind == unix.S_IFDIR && reused:
		err = p.arrive(s, true)
	}
	if err == nil && s.file.id == nothing {
		made, at, name := p.e.watcher.Making(), p.v.store.at(unix.AT_FDCWD), s.path()
		p.call.After(func() {
			id, _, _ := at.identify(name) // else it is nothing
			made(string(id))
		})
	}
	return err
}

// arrive precedes a call after which a name leads to data that may be unsaved. Pending calls have saved what they
// found there before, so they have to be over. switches says that they may use the name on the way to others.
func (p *preparation) arrive(s *spot, switches bool) error {
	switch {
	case switches && p.excludes < thisNode:
		return thisNode
	case p.v.store.alone || p.excludes == allNodes:
		return nil
	}
	done, ok := p.e.store.contention().Arrive(contended(s))
	if !ok {
		return allNodes
	}
	p.arrived = append(p.arrived, done)
	return nil
}

// vacate precedes a call that takes a name from its file.
func (p *preparation) vacate(s *spot) error {
	isLink := s.file.is(unix.S_IFLNK)
	switch {
	case isLink && p.excludes < thisNode:
		return thisNode
	case !isLink && !s.file.is(unix.S_IFDIR):
		return nil
	case p.v.store.alone:
		return nil
	}
	p.e.store.contention().Vacate(contended(s))
	if isLink { // calls follow it without a visit
		p.e.store.contention().Visit(contended(s))
		p.e.watcher.Raced()
	}
	return nil
}

func (p *preparation) unlink() error {
	s := p.from
	if err := errors.Join(p.e.visit(s), p.vacate(s)); err != nil {
		return err
	}
	if p.in.Unsure {
		p.e.watcher.Raced() // a file of another journal may take the name
	}
	p.v.writeLog().Removed(s.path())
	if p.in.Flags != 0 {
		return nil
	}
	return p.keepRemoved(s, true)
}

// move records a rename or a link.
func (p *preparation) move() error {
	from, to, renames := p.from, p.to, p.in.Op == call.Rename
	exchanges := renames && p.in.Flags == unix.RENAME_EXCHANGE
	if from.v == nil && renames && !exchanges && isLog(p.j, from.path()) {
		return p.moveLog()
	}
	from.renamed, to.renamed = exchanges, renames
	from.writes = !renames && from.file.is(unix.S_IFREG) // under its new name
	if err := p.visitBoth(); err != nil {
		return err
	}
	if renames {
		if err := errors.Join(p.vacate(from), p.vacate(to)); err != nil {
			return err
		}
	}
	if err := p.arriveFrom(from, to); err != nil {
		return err
	}
	var err error
	if exchanges {
		if err = p.arriveFrom(to, from); err == nil {
			err = p.cross(to, from)
		}
	} else if renames && p.in.Flags == 0 && from.file.id != to.file.id && !from.file.is(unix.S_IFDIR) && !from.slashed && !to.slashed {
		err = p.keepRemoved(to, false)
	}
	if err == nil {
		err = p.cross(from, to)
	}
	if err != nil {
		return err
	}
	if exchanges {
		p.e.watcher.Leave(from.file.found().ID, from.watched(), from.name)
		p.e.watcher.Leave(to.file.found().ID, to.watched(), to.name)
	}
	p.moving(from, to)
	if exchanges {
		p.moving(to, from)
	} else if renames {
		p.v.writeLog().Removed(from.path())
	}
	return nil
}

// visitBoth records the names of a rename or link.
func (p *preparation) visitBoth() error {
	if p.leavesToImage(p.from) {
		p.from.old = p.e.store.has(record(inodes, p.from.file.id))
	} else if p.from.dir.path != "" {
		if err := p.e.visit(p.from); err != nil {
			return err
		}
	}
	if p.leavesToImage(p.to) {
		return nil
	}
	if p.to.v == nil && isLog(p.j, p.to.path()) {
		noteHeldLog(p.j, p.to.path())
		return nil
	}
	return p.e.visit(p.to)
}

// arriveFrom is arrive for a file that gets another name.
func (p *preparation) arriveFrom(from, to *spot) error {
	leads := from.file.is(unix.S_IFDIR) || from.file.is(unix.S_IFLNK)
	if !leads && !from.old {
		return nil
	}
	if err := p.arrive(to, leads); err != nil || !leads || p.v.store.alone {
		return err
	}
	// Nodes that know the directory under its old name do not visit the new one.
	c, name := p.e.store.contention(), contended(to)
	p.arrived = append(p.arrived, func() { c.Visit(name) })
	if from.file.is(unix.S_IFDIR) && !from.old {
		p.e.put(to, record(made, from.file.id), "")
	}
	return nil
}

// moving tells the watcher that a file gets another name.
func (p *preparation) moving(from, to *spot) {
	f, e := from.file, p.e
	p.v.writeLog().Wrote(to.path())
	if from.v == nil || to.v == nil { // what the job does outside is not watched
		e.watcher.Raced()
		if e.changingPermissions(from); f.is(unix.S_IFDIR) {
			e.store.untrack()
		}
		if f.is(unix.S_IFREG) {
			e.watcher.Begin(to.watched(), to.name, f.found(), access.Blind, false)
		}
	}
	switch {
	case to.v == nil, f.id == nothing:
		return
	case !f.is(unix.S_IFREG):
		e.watcher.Making()(string(f.id))
		return
	case p.in.Op == call.Link:
		e.watcher.Linked(string(f.id))
		e.watcher.Moving(string(f.id), access.Dir{}, "", to.watched())
	default:
		e.watcher.Moving(string(f.id), from.watched(), from.name, to.watched())
	}
	p.v.logWritten(to.path())
}

// change records a call on a file itself.
func (p *preparation) change() error {
	s, e := p.from, p.e
	s.writes = p.in.Op == call.Overwrite && s.file.is(unix.S_IFREG)
	if err := e.visit(s); err != nil {
		return err
	}
	if p.in.Op == call.Permissions {
		e.changingPermissions(s)
		return nil
	}
	if p.in.Op == call.Overwrite && p.in.From < s.file.stamp().Size {
		if s.name == "" && !s.old {
			p.v.keepFormer(s)
		}
		if err := e.store.keepContents(&s.dirEntry); err != nil {
			return err
		}
	}
	switch watched := !p.in.Unsure && p.in.Name.Path == "" && s.file.id != nothing && e.watcher.Writing(string(s.file.id)); {
	case watched:
	case p.in.Unsure, p.in.Op == call.Overwrite && p.in.Name.Path == "": // its open was not seen, so its close will not be
		p.beginSession(s, access.Blind, false)
	default:
		p.beginSession(s, 0, false)
	}
	return nil
}
