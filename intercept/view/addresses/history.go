package addresses

import (
	"errors"
	"hash/maphash"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/kernel/sockhistory"
)

// Histories is the handler that records the sockhistory.History of each socket. It precedes Network, and leaves every call to
// that or to the kernel. Where it cannot tell what a call does, the socket gets a digest that no other has.
type Histories struct {
	seed   maphash.Seed
	owners []intercept.Rule

	mu        sync.Mutex          // guards below
	byInode   map[uint64]*history // a socket without an entry has had no call, unless it is forgotten
	forgotten []byte              // bits, by inode modulo their number
	most      int                 // entries
	pending   map[int]uint64      // by thread: the inode of its last change, which a freeze may have postponed
	missed    bool                // a socket was changed that could not be identified
}

type history struct {
	digest    uint64
	id        uint64 // unlike the inode, never used again
	since     time.Time
	thread    int // of the last change
	connected bool
	preparing bool // between bind(2) and listen(2)
	mixed     bool // of a listener: its queue may have connections from before and after a change
}

const (
	historiesSpare = 1 << 19     // entries beyond those of the last Fetch
	forgottenBits  = 1 << 23     // the more, the fewer new sockets are taken for forgotten ones
	inodeReuse     = time.Minute // a host takes longer to use up all 2^32 inodes of sockets
)

// NewHistories returns the handler for a pod that has no process yet.
func NewHistories() *Histories {
	const fioSetOwn = 0x8901 // asm-generic/sockios.h
	on, is := intercept.On, intercept.Is
	return &Histories{
		seed: maphash.MakeSeed(), byInode: map[uint64]*history{}, forgotten: make([]byte, forgottenBits/8), most: historiesSpare, pending: map[int]uint64{},
		owners: []intercept.Rule{
			on(unix.SYS_FCNTL, is(1, unix.F_SETOWN)), on(unix.SYS_FCNTL, is(1, unix.F_SETOWN_EX)), on(unix.SYS_FCNTL, is(1, unix.F_SETSIG)),
			on(unix.SYS_IOCTL, is(1, fioSetOwn)), on(unix.SYS_IOCTL, is(1, unix.SIOCSPGRP)),
		},
	}
}

// Rules announce the calls that set options or owners. Network announces the others that Handle looks at.
func (h *Histories) Rules() []intercept.Rule {
	var recorded []intercept.Test
	for _, o := range sockhistory.UnrecordedOptions() {
		recorded = append(recorded, intercept.IsNot(2, o.Number))
	}
	return append([]intercept.Rule{
		intercept.On(unix.SYS_SETSOCKOPT, intercept.IsNot(1, unix.IPPROTO_TCP)), intercept.On(unix.SYS_SETSOCKOPT, recorded...),
	}, h.owners...)
}

// Handle records a call before it is made.
func (h *Histories) Handle(c *intercept.Call) bool {
	switch c.NR {
	case unix.SYS_BIND, unix.SYS_LISTEN, unix.SYS_CONNECT:
		h.record(c, false, func(inode uint64) { h.noteSetup(c.Thread.ID, inode, c.NR) })
		return false
	case unix.SYS_FCNTL, unix.SYS_IOCTL:
		if !slices.ContainsFunc(h.owners, func(r intercept.Rule) bool { return r.Holds(c.Args) }) {
			return false
		}
	case unix.SYS_SETSOCKOPT:
	default:
		return false
	}
	if c.EnsureProgress() {
		change := h.digestChange(c)
		h.record(c, true, func(inode uint64) { h.noteChange(c.Thread.ID, inode, change) })
		if _, names := findInterfaceOffset(c); names { // Network may have to translate it
			return false
		}
		c.Continue()
	}
	return true
}

// digestChange returns the same number for calls that have the same effect.
func (h *Histories) digestChange(c *intercept.Call) uint64 {
	set := struct {
		level, option, size int
		value               [16]byte
	}{level: c.Int(1), option: c.Int(2), size: c.Int(4)}
	indirect := set.level == unix.SOL_SOCKET && (set.option == unix.SO_ATTACH_FILTER || set.option == unix.SO_ATTACH_BPF)
	byState := set.level == unix.IPPROTO_TCP && set.option == unix.TCP_ULP // it fails during the handshake
	if c.NR != unix.SYS_SETSOCKOPT || indirect || byState || set.size <= 0 || set.size > len(set.value) || c.Read(c.Args[3], set.value[:set.size]) != nil {
		return uniqueDigest()
	}
	return maphash.Comparable(h.seed, set)
}

func uniqueDigest() uint64 { return rand.Uint64() } //nolint:gosec // no secret

// record calls note, with mu held, if the first argument of a call is a socket.
func (h *Histories) record(c *intercept.Call, changes bool, note func(inode uint64)) {
	var link [32]byte // longer ones are cut
	n := 0
	err := c.Thread.InTable(func(dir int) (err error) {
		n, err = unix.Readlinkat(dir, strconv.Itoa(c.Int(0)), link[:])
		return err
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	switch inode, isSocket := procfs.SocketInode(string(link[:max(n, 0)])); {
	case err != nil:
		h.missed = h.missed || changes && !errors.Is(err, unix.ENOENT) && c.Waits()
	case isSocket && (c.GetsAnswer() || c.Waits()):
		note(inode)
	}
}

// noteChange records a call that sets an option or an owner. Precondition: mu is held.
func (h *Histories) noteChange(thread int, inode, change uint64) {
	s := h.find(inode)
	if s.thread != thread && h.pending[s.thread] == inode { // either call may be first
		change = uniqueDigest()
	}
	s.digest, s.thread, s.mixed = h.extend(s.digest, change), thread, !s.preparing
	h.pending[thread] = inode
}

// noteSetup records bind(2), listen(2) or connect(2). Precondition: mu is held.
func (h *Histories) noteSetup(thread int, inode uint64, call int32) {
	delete(h.pending, thread)
	s := h.find(inode)
	if time.Since(s.since) > inodeReuse { // the entry may be that of an earlier socket
		s.digest = uniqueDigest()
	}
	if s.preparing = call == unix.SYS_BIND; s.preparing {
		s.mixed = false
	}
	if call == unix.SYS_CONNECT {
		s.digest, s.connected = h.extend(s.digest, unix.SYS_CONNECT), true
	}
}

// inherit records that a connection has the options of its listener. Both descriptors are ours. h may be nil.
func (h *Histories) inherit(listener, accepted int) {
	if h == nil {
		return
	}
	var from, to unix.Stat_t
	err := errors.Join(unix.Fstat(listener, &from), unix.Fstat(accepted, &to))
	h.mu.Lock()
	defer h.mu.Unlock()
	h.missed = h.missed || err != nil
	l, s := h.find(from.Ino), h.find(to.Ino)
	if s.digest, s.connected = h.extend(l.digest, l.id), true; l.mixed { // a restored listener has options that its digest lacks
		s.digest = uniqueDigest()
	}
}

func (h *Histories) extend(digest, by uint64) uint64 {
	return maphash.Comparable(h.seed, [2]uint64{digest, by})
}

// find returns the entry of a socket, which may be new. Precondition: mu is held.
func (h *Histories) find(inode uint64) *history {
	s := h.byInode[inode]
	if s != nil {
		return s
	}
	if len(h.byInode) >= h.most {
		h.keepOnly(map[uint64]*history{})
	}
	s = &history{id: uniqueDigest(), since: time.Now()}
	if h.forgotten[inode%forgottenBits/8]&(1<<(inode%8)) != 0 {
		s.digest, s.mixed = uniqueDigest(), true
	}
	h.byInode[inode] = s
	return s
}

// keepOnly forgets all other entries. Their sockets may still be open. Precondition: mu is held.
func (h *Histories) keepOnly(kept map[uint64]*history) {
	for inode := range h.byInode {
		if kept[inode] == nil {
			h.forgotten[inode%forgottenBits/8] |= 1 << (inode % 8)
		}
	}
	h.byInode = kept
}

// Fetch returns the histories of the sockets that the frozen processes have, and forgets those of others.
func (h *Histories) Fetch(inodes []uint64) []sockhistory.History {
	h.mu.Lock()
	defer h.mu.Unlock()
	unsure := map[uint64]bool{}
	for _, inode := range h.pending {
		unsure[inode] = true
	}
	h.most = len(inodes) + historiesSpare
	all, kept := make([]sockhistory.History, len(inodes)), make(map[uint64]*history, len(inodes))
	for i, inode := range inodes {
		s := h.find(inode)
		if kept[inode] = s; !h.missed && !unsure[inode] {
			all[i] = sockhistory.New(s.digest, s.connected)
		}
	}
	h.keepOnly(kept)
	maps.DeleteFunc(h.pending, func(_ int, inode uint64) bool { return kept[inode] == nil })
	return all
}
