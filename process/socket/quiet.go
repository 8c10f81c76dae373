package socket

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/sockhistory"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// optionCache spares the checkpoints of a Hosted pod most calls for each connection. It has the options of each class of
// connections, as read from one of them; the socket diagnostics give the counters. An end that either leaves in doubt is
// read by itself. Only one Scan or Release uses it at a time.
type optionCache struct {
	fetch    func(ctx context.Context, inodes []uint64) ([]sockhistory.History, error)
	seed     maphash.Seed
	restored map[uint64]bool        // cookies of the sockets of the last restore
	classes  map[classKey]*endClass // of the last Scan
}

// classKey is all that the options of a connection depend on, apart from its ownOptions.
type classKey struct {
	history     sockhistory.History
	origin      uint64 // 0 if a process has made it; else a digest of the restored options, or its cookie
	ours        uint64 // digest of the options that the supervisor has set
	family, tos int
	host        netip.Addr
}

// endClass is what the connections with one classKey have in common.
type endClass struct {
	options image.SocketOptions
	owned   bool // see hasOwner
	usable  bool // it has been read, without an obstacle
}

// ownOptions are those that change without a trace in the history.
type ownOptions struct {
	class          *endClass
	sndBuf, rcvBuf int
	unrecorded     [3]int
}

// classified is the part of an end that is of a class.
type classified struct {
	class    *endClass
	counters kernel.TCPCounters // the newest
	steady   bool               // no byte has arrived between two readings, so Unread and Received fit together
}

// UseHistories tells the pod how to learn the histories of all sockets of its frozen processes. It precedes Scan and Restore.
func (h *Hosted) UseHistories(fetch func(ctx context.Context, inodes []uint64) ([]sockhistory.History, error)) {
	h.cache = &optionCache{fetch: fetch, seed: maphash.MakeSeed()}
}

// optionCache returns nil without UseHistories.
func (s *Streams) optionCache() *optionCache {
	if h := s.hosted; h != nil {
		return h.cache
	}
	return nil
}

// describe does the work of Scan for the ends that are of a class. c may be nil.
func (c *optionCache) describe(ctx context.Context, set *Set) error {
	if c == nil || len(set.ends) == 0 {
		return nil
	}
	samples, err := c.classify(ctx, set)
	if err != nil {
		return err
	}
	var known sockopt.Known
	if err := each(ctx, set.files, samples, grain, func(e *end) error { return e.named("scan", e.class.read(*e, &known)) }); err != nil {
		return err
	}
	for _, e := range set.ends {
		if e.class == nil || !e.class.usable {
			e.class = nil
			continue
		}
		p := e.conn
		e.local, e.remote = p.local, p.remote
		e.tcp = image.TCPEnd{
			Cookie: e.counters.Cookie, Family: e.counters.Family, State: stateEstablished, Local: p.was.Local, Remote: p.was.Remote,
			SocketOptions: e.class.options,
		}
	}
	return nil
}

// classify gives the open connections within the job their classes, and returns one end of each class that is to be read.
func (c *optionCache) classify(ctx context.Context, set *Set) (samples []*end, _ error) {
	inodes, index := make([]uint64, len(set.ends)), make(map[uint64]int, len(set.ends))
	for i, e := range set.ends {
		inodes[i], index[e.inode] = e.inode, i
	}
	histories, err := c.fetch(ctx, inodes)
	if err != nil {
		return nil, fmt.Errorf("stream: histories of sockets: %w", err)
	}
	before := c.classes
	c.classes = map[classKey]*endClass{}
	set.readCounters(func(now kernel.TCPCounters) {
		i, ours := index[now.Inode]
		p := set.streams.hosted.find(now.Cookie) // another program's socket may have the same inode
		if !ours || p == nil || p.relay != nil || p.was.PeerGone || histories[i] == sockhistory.Unknown {
			return
		}
		e, key := set.ends[i], c.keyOf(p, now, histories[i])
		if c.classes[key] == nil {
			if c.classes[key] = before[key]; before[key] == nil || !before[key].usable {
				c.classes[key], samples = &endClass{}, append(samples, e)
			}
		}
		e.conn, e.class, e.counters = p, c.classes[key], now
	})
	return samples, nil
}

func (set *Set) readCounters(fn func(kernel.TCPCounters)) {
	if err := kernel.EachOpenTCP(set.streams.sys, fn); err != nil {
		set.streams.log.Debug().Err(err).Msg("no socket diagnostics; each connection is read by itself")
	}
}

func (c *optionCache) keyOf(p *jobConn, now kernel.TCPCounters, history sockhistory.History) classKey {
	key := classKey{history: history, origin: p.origin, ours: c.digest(p.ours), family: now.Family, tos: now.TOS, host: p.actual.local.Addr()}
	if key.origin == 0 && (c.restored[now.Cookie] || !history.Connected()) {
		key.origin = now.Cookie
	}
	return key
}

// digest leaves out the sizes of buffers.
func (c *optionCache) digest(options map[string]int) (sum uint64) {
	type option struct {
		name  string
		value int
	}
	for name, value := range options {
		if name == optSndBuf || name == optRcvBuf {
			value = 0
		}
		sum += maphash.Comparable(c.seed, option{name, value})
	}
	return sum
}

// read describes the class by a copy of one of its ends.
func (c *endClass) read(sample end, known *sockopt.Known) (err error) {
	sample.tcp.Family, sample.tcp.State = sample.counters.Family, stateEstablished
	if err := sample.describeOptions(known); err != nil {
		return err
	}
	sample.conn.describe(&sample.tcp) // once, so that Record finds nothing to change in the options
	c.owned, err = hasOwner(sample.sys, sample.fd())
	c.options, c.usable = sample.tcp.SocketOptions, err == nil && len(sample.refused) == 0
	return err
}

// hasOwner reports whether a socket has an owner or a signal: fcntl(2), F_SETOWN and F_SETSIG.
func hasOwner(sys *kernel.Sys, fd int) (bool, error) {
	owner, err := sys.SockIoctl(fd, unix.SIOCGPGRP)
	signal, signalErr := unix.FcntlInt(uintptr(fd), unix.F_GETSIG, 0) //nolint:gosec // a descriptor
	return owner != 0 || signal != 0, errors.Join(err, signalErr)
}

// Unowned reports whether a socket is known to have neither an owner nor a signal. set may be nil.
func (set *Set) Unowned(cookie uint64) bool {
	if set == nil {
		return false
	}
	e := set.byCookie[cookie]
	return e != nil && e.class != nil && !e.class.owned
}

// noteRestored records with which options the sockets of a restore begin, as no history has those. c may be nil.
//
// Precondition: the sockets have their owners.
func (c *optionCache) noteRestored(ctx context.Context, r *Restored) error {
	if c == nil {
		return nil
	}
	c.classes, c.restored = nil, make(map[uint64]bool, len(r.sockets))
	for _, k := range r.sockets {
		c.restored[k.cookie] = true
	}
	alike := where(r.sockets, func(k *socket) bool { return k.conn != nil && len(k.want.Settings) == 0 })
	return each(ctx, r.live.files, alike, grainQuick, func(k *socket) error {
		if owned, err := hasOwner(k.sys, k.fd()); owned || err != nil {
			return k.named("finish", err)
		}
		k.conn.origin = c.digest(k.want.Options) | 1<<63 // no cookie
		return nil
	})
}

// countAcked is CaptureSend for the ends of a class whose bytes are all acknowledged. It returns the others.
func (set *Set) countAcked() (rest []*end) {
	for _, e := range set.ends {
		if e.class == nil || e.counters.Unacked > 0 {
			rest = append(rest, e)
			continue
		}
		e.writeSeq = uint32(e.counters.Acked) - e.conn.sent //nolint:gosec // sequence numbers wrap
		e.tcp.SendSeq, e.gotSend = e.writeSeq, true
	}
	return rest
}

// recount reads the counters again, once all pods are frozen.
func (set *Set) recount() {
	if !slices.ContainsFunc(set.ends, func(e *end) bool { return e.class != nil }) {
		return
	}
	set.readCounters(func(now kernel.TCPCounters) {
		if e := set.byCookie[now.Cookie]; e != nil && e.class != nil {
			e.steady, e.counters = now.Received == e.counters.Received, now
		}
	})
}

// captureClassified is CaptureRecv for an end of a class.
func (set *Set) captureClassified(e *end) error {
	if err := set.readOwnOptions(e); err != nil {
		return err
	}
	if e.over {
		return e.captureOver()
	}
	if e.steady && e.counters.Unread == 0 {
		e.tcp.RecvSeq, e.gotRecv = uint32(e.counters.Received)-e.conn.received, true //nolint:gosec // sequence numbers wrap
		return nil
	}
	if e.hasUrgentByte() {
		return e.refuseNow(urgentData)
	}
	if e.steady && !e.conn.unpaired.Load() {
		unread := make([]byte, e.counters.Unread)
		if n, err := e.sys.Peek(e.fd(), unread, 0); err != nil || n == len(unread) {
			e.tcp.Recv, e.tcp.RecvSeq, e.gotRecv = unread, uint32(e.counters.Received)-e.conn.received, err == nil //nolint:gosec // likewise
			return err
		}
	}
	return e.captureRecv()
}

// readOwnOptions completes the options of an end of a class. Ends with equal options share their map.
func (set *Set) readOwnOptions(e *end) (err error) {
	own := ownOptions{class: e.class, sndBuf: e.counters.SndBuf, rcvBuf: e.counters.RcvBuf}
	for i, o := range sockhistory.UnrecordedOptions() {
		if own.unrecorded[i], err = e.sys.SockInt(e.fd(), unix.IPPROTO_TCP, int(o.Number)); err != nil {
			return err
		}
	}
	known, _ := set.optionMaps.Load(own)
	all, ok := known.(map[string]int)
	if !ok {
		all = maps.Clone(e.class.options.Options)
		all[optSndBuf], all[optRcvBuf] = own.sndBuf, own.rcvBuf
		for i, o := range sockhistory.UnrecordedOptions() {
			all[o.Key] = own.unrecorded[i]
		}
		set.optionMaps.Store(own, all)
	}
	e.tcp.Options = all
	return nil
}
