package socket

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
)

// Restored are the sockets of an epoch, put back. It keeps each open; close it before the processes go on.
type Restored struct {
	// Notes tell the user what is not as before.
	Notes []string

	streams   *Streams
	rec       *Record
	live      *Set // its store has all sockets
	sockets   []*socket
	byOld     map[uint64]*socket   // by the identity in the record that was given
	listeners map[uint16][]*socket // of a tree, by port
	began     time.Time            // of a tree: its waits for ports count from here
}

// socket is one end that comes back.
type socket struct {
	held
	files    *fdstore.Store
	sys      *kernel.Sys
	netns    int
	fresh    bool // made by us, and to be installed
	flags    int
	want     *image.TCPEnd // of the record: not changed
	local    netip.AddrPort
	remote   netip.AddrPort
	cookie   uint64 // of the socket as it now is
	sent     int    // bytes of want.Recv that have been written again
	released bool

	// Of trees.
	peer  *socket
	stand *fdstore.File // our stand-in for an end that no process has

	// Of connections within the job of a pod.
	conn     *jobConn
	shutRead bool // it had shut down reading by itself
}

// Restore puts the TCP sockets of a pod back to what rec says. live is the
// inventory of the pod's frozen processes, or nil for a pod that is built anew;
// live listeners of the record stay the same sockets. Live connections that are not kept are reset; the caller closes
// their descriptors.
//
// gen must be the same in all pods of one recovery, and differ between the
// recoveries of a job.
//
// Nothing is undone on failure: live connections are gone then. The call can
// be repeated with the same record, after a new Scan.
//
// Precondition: the record was trimmed.
// Expected errors: kernel errors that name the connection; the context's, when another pod does not take part.
func (s *Streams) Restore(ctx context.Context, rec *Record, live *Set, gen uint64) (_ *Restored, err error) {
	if live == nil {
		live = s.newSet()
	}
	r := &Restored{streams: s, rec: rec, live: live, byOld: make(map[uint64]*socket, len(rec.Ends))}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	if s.queues.discard(); s.local {
		err = r.restoreTree(ctx)
	} else {
		err = r.restoreHosted(ctx, s.hosted, gen)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// add enters an end of the record. It has no socket yet.
func (r *Restored) add(e End) (*socket, error) {
	k := &socket{files: r.live.files, sys: r.streams.sys, netns: r.streams.netns, fresh: true, flags: e.Flags, want: e.TCP}
	r.sockets, r.byOld[e.TCP.Cookie] = append(r.sockets, k), k
	return k, k.named("parse", k.parse())
}

// keep makes a live socket the socket of k.
func (k *socket) keep(e *end) { k.file, k.cookie, k.fresh = e.file, e.tcp.Cookie, false }

// made creates the socket, unless a live one is kept, and then calls next.
func (k *socket) made(next func() error) error {
	if k.fresh {
		if err := k.create(); err != nil {
			return err
		}
	}
	return next()
}

func (k *socket) listens() bool { return k.want.State == stateListen }

func (k *socket) parse() (err error) {
	if k.local, err = parseAddr(k.want.Family, k.want.Local); err != nil {
		return err
	}
	switch {
	case k.over():
		// The address of the other end is no longer known. Any address will do.
		k.remote = netip.AddrPortFrom(k.local.Addr(), uint16(k.want.Cookie%standIns)+1)
	case k.connected():
		k.remote, err = parseAddr(k.want.Family, k.want.Remote)
	}
	return err
}

// standIns is how many ports are tried for the other end of a connection that is
// over.
const standIns = 1000

// over reports whether both directions of the connection had ended: its bytes
// can be read, and then its end.
func (k *socket) over() bool { return k.want.State == stateClose && k.want.EOF }

func (k *socket) create() (err error) {
	if k.file, err = k.files.Make(k.sys.Socket(k.netns, k.want.Family)); err != nil {
		return err
	}
	k.cookie, err = k.sys.SockCookie(k.fd())
	return err
}

// connected reports whether the end has a stream.
func (k *socket) connected() bool { return k.want.Remote != "" || k.over() }

// named adds operation and addresses to an error.
func (k *socket) named(op string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("stream: %s tcp %s-%s: %w", op, k.want.Local, k.want.Remote, err)
}

// File returns the socket that has the given identity in the record, or nil. It is valid until Close.
func (r *Restored) File(cookie uint64) *fdstore.File {
	if k := r.byOld[cookie]; k != nil {
		return k.file
	}
	return nil
}

// Record returns the record with the sockets' present identities, for the next
// recovery to the same epoch.
func (r *Restored) Record() *Record {
	now := &Record{local: r.rec.local, Ends: make([]End, len(r.sockets)), Slots: append([]Slot(nil), r.rec.Slots...)}
	for i, k := range r.sockets {
		t := *k.want
		t.Cookie = k.cookie
		now.Ends[i] = End{Flags: k.flags, TCP: &t}
	}
	recorded := sync.OnceValue(now.byCookie)
	for _, l := range now.Ends {
		l.TCP.Queue = slices.Clone(l.TCP.Queue)
		for i, t := range l.TCP.Queue {
			if !t.Pending {
				l.TCP.Queue[i] = recorded()[r.byOld[t.Cookie].cookie]
			}
		}
	}
	for i := range now.Slots {
		if k := r.byOld[now.Slots[i].Cookie]; k != nil {
			now.Slots[i].Cookie = k.cookie
		}
	}
	return now
}

// Close closes all duplicates. It may be called again.
func (r *Restored) Close() error { return r.live.Close() }
