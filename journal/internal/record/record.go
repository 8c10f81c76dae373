package record

import (
	"cmp"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/internal/access"
	"github.com/lampause/lampause/journal/internal/call"
	"github.com/lampause/lampause/journal/internal/store"
	"github.com/lampause/lampause/journal/internal/vfs"
)

// record saves what the call may change. Every step may be repeated, up to those that tell the watcher.
//
// Expected errors: vfs.ErrMoved; an exclusion that the call needs; the errno that it has to fail with.
func (p *preparation) record() error {
	s, remote := p.from, p.v.Store.Remote
	reopens := p.in.Op == call.Open && !call.Exclusive(p.in.Flags) && remote && p.e.hasVisited(s) && p.e.Watcher.Has(s.watched(), s.Name)
	s.mayBeNew = remote && p.in.Op == call.Open && p.in.Flags&unix.O_CREAT != 0 && !p.e.hasVisited(s)
	if err := p.lookAt(s, remote && !reopens); err != nil {
		return err
	}
	if reopens && s.File.ID == vfs.Nothing {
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
	if p.mayFreeRoom() {
		p.v.Store.Space.CheckFull()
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
	switch missing := s.File.ID == vfs.Nothing; {
	case s.slashed && creates && p.in.Flags != unix.S_IFDIR, s.slashed && p.in.Op == call.Unlink && p.in.Flags == 0:
		return ErrOutside
	case missing && (creates || p.in.Unsure):
		return nil
	case missing:
		return unix.ENOENT
	case p.in.Op == call.Make, p.in.Op == call.Open && call.Exclusive(p.in.Flags):
		return unix.EEXIST
	case p.to == nil:
		return nil
	case p.in.Op == call.Link && (s.slashed || p.to.slashed):
		return ErrOutside
	case p.to.File.ID != vfs.Nothing && (p.in.Op == call.Link || p.in.Flags == unix.RENAME_NOREPLACE):
		return unix.EEXIST
	case p.to.File.ID == vfs.Nothing && p.in.Op == call.Rename && p.in.Flags == unix.RENAME_EXCHANGE:
		return unix.ENOENT
	}
	return nil
}

// mayFreeRoom reports whether the call may remove or empty a large file.
func (p *preparation) mayFreeRoom() bool {
	const large = 1 << 20
	loser := cmp.Or(p.to, p.from)
	return loser.File.Takes() >= large && (p.in.Op == call.Unlink || p.in.Op == call.Rename || p.in.Op == call.Open && p.in.Flags&unix.O_TRUNC != 0)
}

// updates reports whether an open with these flags leaves the contents, and can then change them in place.
func updates(flags int) bool {
	return flags&unix.O_ACCMODE != unix.O_RDONLY && flags&(unix.O_APPEND|unix.O_TRUNC) == 0
}

// opensOnly reports whether the call is an open that changes nothing.
func (p *preparation) opensOnly() bool {
	f, flags := p.from.File, p.in.Flags
	return p.in.Op == call.Open && f.ID != vfs.Nothing && !call.Exclusive(flags) && (!f.Is(unix.S_IFREG) || flags&(unix.O_ACCMODE|unix.O_TRUNC) == 0)
}

func (p *preparation) open() error {
	s, e, flags := p.from, p.e, p.in.Flags
	writes := flags&unix.O_ACCMODE != unix.O_RDONLY
	if p.opensOnly() {
		if p.res.Sleeps = true; e.passThrough(s) { // another file may take the name
			return vfs.ErrMoved
		}
		return nil
	}
	s.writes = s.File.Is(unix.S_IFREG)
	if err := e.visit(s); err != nil {
		return err
	}
	var session access.Flags
	switch {
	case flags&unix.O_APPEND != 0:
		session = access.Appends
	case updates(flags) && s.File.ID != vfs.Nothing && s.File.Stat.Size > 0:
		session = access.Update
	}
	if flags&unix.O_TRUNC != 0 {
		session |= access.Emptied
	}
	if call.Exclusive(flags) {
		session |= access.Exclusive
	}
	if s.old && s.File.Is(unix.S_IFREG) {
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
	flags, f := p.in.Flags, p.from.File
	mode := flags & unix.O_ACCMODE
	inPlace := flags&unix.O_APPEND == 0 && (mode == unix.O_RDWR || mode == unix.O_WRONLY && flags&(unix.O_TRUNC|unix.O_EXCL) == 0)
	return p.in.Op == call.Open && inPlace && (f.ID == vfs.Nothing || f.Is(unix.S_IFREG)) && p.v.Store.NeedsBlocks()
}

// keepForOpen saves what the new descriptor could destroy, or has its writes announced.
func (p *preparation) keepForOpen() error {
	s, e, flags := p.from, p.e, p.in.Flags
	empties := flags&unix.O_TRUNC != 0
	if !s.old || !s.File.Is(unix.S_IFREG) || call.Exclusive(flags) || !empties && !updates(flags) || !e.Store.MustCopy(s.File.ID) {
		return nil
	}
	mode := uint32(unix.W_OK)
	if flags&unix.O_ACCMODE != unix.O_WRONLY {
		mode |= unix.R_OK
	}
	if err := unix.Faccessat(unix.AT_FDCWD, vfs.PathIn(s.Dir.FD, s.Name), mode, unix.AT_EACCESS); vfs.OneFileError(err) && p.in.Caller.Trusts() {
		return ErrOutside // no copy for a call that fails
	}
	switch {
	case !empties && p.v.Store.NeedsBlocks() && p.in.Caller.Watches(e.costOfCopy(s.File)):
		p.res.Watched = true
		p.v.announce(s.File.ID)
		return nil
	case empties && s.File.Takes() > p.j.Env.Quick && !p.v.Store.Remote && s.Name != "" && p.answers():
		if p.excludes < p.v.everywhere() {
			return p.v.everywhere()
		}
		if p.in.Caller.Commit() && e.putInstead(s) {
			s.old = false
			e.Watcher.Moving(string(s.File.ID), access.Dir{}, "", s.watched())
			return s.look(false)
		}
	}
	return e.Store.KeepContents(&s.Entry)
}

// beginSession tells the watcher of a call that can write to a regular file.
func (p *preparation) beginSession(s *spot, flags access.Flags, opens bool) {
	if s.File.ID != vfs.Nothing && !s.File.Is(unix.S_IFREG) {
		return
	}
	if s.Name == "" || s.v == nil {
		flags |= access.Blind
	}
	if flags&access.Emptied != 0 && !s.File.Last() {
		p.e.Watcher.Linked(string(s.File.ID))
	}
	session := p.e.Watcher.Begin(s.watched(), s.Name, s.File.Found(), flags, opens)
	p.call.After(session.Returned)
	if flags&access.Update == 0 {
		p.v.logWritten(s.Path())
	}
}

func (p *preparation) make() error {
	s := p.from
	if err := p.e.visit(s); err != nil {
		return err
	}
	// Paths of pending calls may have led through what had the name before.
	reused := !s.first && (p.v.Store.Alone || p.e.Store.Contention().WasVacated(contended(s)))
	var err error
	switch kind := p.in.Flags; {
	case kind == unix.S_IFREG:
		p.beginSession(s, 0, false)
		return nil
	case kind == unix.S_IFLNK:
		p.v.writeLog().Wrote(s.Path())
		err = p.arrive(s, reused)
	case kind == unix.S_IFDIR && reused:
		err = p.arrive(s, true)
	}
	if err == nil && s.File.ID == vfs.Nothing {
		made, at, name := p.e.Watcher.Making(), p.v.Store.At(unix.AT_FDCWD), s.Path()
		p.call.After(func() {
			id, _, _ := at.Identify(name) // else it is nothing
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
	case p.v.Store.Alone || p.excludes == allNodes:
		return nil
	}
	done, ok := p.e.Store.Contention().Arrive(contended(s))
	if !ok {
		return allNodes
	}
	p.arrived = append(p.arrived, done)
	return nil
}

// vacate precedes a call that takes a name from its file.
func (p *preparation) vacate(s *spot) error {
	isLink := s.File.Is(unix.S_IFLNK)
	switch {
	case isLink && p.excludes < thisNode:
		return thisNode
	case !isLink && !s.File.Is(unix.S_IFDIR):
		return nil
	case p.v.Store.Alone:
		return nil
	}
	p.e.Store.Contention().Vacate(contended(s))
	if isLink { // calls follow it without a visit
		p.e.Store.Contention().Visit(contended(s))
		p.e.Watcher.Raced()
	}
	return nil
}

func (p *preparation) unlink() error {
	s := p.from
	if err := errors.Join(p.e.visit(s), p.vacate(s)); err != nil {
		return err
	}
	if p.in.Unsure {
		p.e.Watcher.Raced() // a file of another journal may take the name
	}
	p.v.writeLog().Removed(s.Path())
	if p.in.Flags != 0 {
		return nil
	}
	return p.keepRemoved(s, true)
}

// move records a rename or a link.
func (p *preparation) move() error {
	from, to, renames := p.from, p.to, p.in.Op == call.Rename
	exchanges := renames && p.in.Flags == unix.RENAME_EXCHANGE
	if from.v == nil && renames && !exchanges && isLog(p.j, from.Path()) {
		return p.moveLog()
	}
	from.renamed, to.renamed = exchanges, renames
	from.writes = !renames && from.File.Is(unix.S_IFREG) // under its new name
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
	} else if renames && p.in.Flags == 0 && from.File.ID != to.File.ID && !from.File.Is(unix.S_IFDIR) && !from.slashed && !to.slashed {
		err = p.keepRemoved(to, false)
	}
	if err == nil {
		err = p.cross(from, to)
	}
	if err != nil {
		return err
	}
	if exchanges {
		p.e.Watcher.Leave(from.File.Found().ID, from.watched(), from.Name)
		p.e.Watcher.Leave(to.File.Found().ID, to.watched(), to.Name)
	}
	p.moving(from, to)
	if exchanges {
		p.moving(to, from)
	} else if renames {
		p.v.writeLog().Removed(from.Path())
	}
	return nil
}

// visitBoth records the names of a rename or link.
func (p *preparation) visitBoth() error {
	if p.leavesToImage(p.from) {
		p.from.old = p.e.Store.Has(store.Record(store.Inodes, p.from.File.ID))
	} else if p.from.Dir.Path != "" {
		if err := p.e.visit(p.from); err != nil {
			return err
		}
	}
	if p.leavesToImage(p.to) {
		return nil
	}
	if p.to.v == nil && isLog(p.j, p.to.Path()) {
		noteHeldLog(p.j, p.to.Path())
		return nil
	}
	return p.e.visit(p.to)
}

// arriveFrom is arrive for a file that gets another name.
func (p *preparation) arriveFrom(from, to *spot) error {
	leads := from.File.Is(unix.S_IFDIR) || from.File.Is(unix.S_IFLNK)
	if !leads && !from.old {
		return nil
	}
	if err := p.arrive(to, leads); err != nil || !leads || p.v.Store.Alone {
		return err
	}
	// Nodes that know the directory under its old name do not visit the new one.
	c, name := p.e.Store.Contention(), contended(to)
	p.arrived = append(p.arrived, func() { c.Visit(name) })
	if from.File.Is(unix.S_IFDIR) && !from.old {
		p.e.put(to, store.Record(store.Made, from.File.ID), "")
	}
	return nil
}

// moving tells the watcher that a file gets another name.
func (p *preparation) moving(from, to *spot) {
	f, e := from.File, p.e
	p.v.writeLog().Wrote(to.Path())
	if from.v == nil || to.v == nil { // what the job does outside is not watched
		e.Watcher.Raced()
		if e.changingPermissions(from); f.Is(unix.S_IFDIR) {
			e.Store.Untrack()
		}
		if f.Is(unix.S_IFREG) {
			e.Watcher.Begin(to.watched(), to.Name, f.Found(), access.Blind, false)
		}
	}
	switch {
	case to.v == nil, f.ID == vfs.Nothing:
		return
	case !f.Is(unix.S_IFREG):
		e.Watcher.Making()(string(f.ID))
		return
	case p.in.Op == call.Link:
		e.Watcher.Linked(string(f.ID))
		e.Watcher.Moving(string(f.ID), access.Dir{}, "", to.watched())
	default:
		e.Watcher.Moving(string(f.ID), from.watched(), from.Name, to.watched())
	}
	p.v.logWritten(to.Path())
}

// change records a call on a file itself.
func (p *preparation) change() error {
	s, e := p.from, p.e
	s.writes = p.in.Op == call.Overwrite && s.File.Is(unix.S_IFREG)
	if err := e.visit(s); err != nil {
		return err
	}
	if p.in.Op == call.Permissions {
		e.changingPermissions(s)
		return nil
	}
	if p.in.Op == call.Overwrite && p.in.From < s.File.Stamp().Size {
		if s.Name == "" && !s.old {
			p.v.keepFormer(s)
		}
		if err := e.Store.KeepContents(&s.Entry); err != nil {
			return err
		}
	}
	switch watched := !p.in.Unsure && p.in.Name.Path == "" && s.File.ID != vfs.Nothing && e.Watcher.Writing(string(s.File.ID)); {
	case watched:
	case p.in.Unsure, p.in.Op == call.Overwrite && p.in.Name.Path == "": // its open was not seen, so its close will not be
		p.beginSession(s, access.Blind, false)
	default:
		p.beginSession(s, 0, false)
	}
	return nil
}
