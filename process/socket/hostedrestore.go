package socket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/progress"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// restoreHosted puts the sockets of a Hosted pod back. Live listeners stay. Every connection is made anew, together with
// the pod at its other end, and gets its bytes in flight written again. So nothing of an older one can reach it.
func (r *Restored) restoreHosted(ctx context.Context, h *Hosted, gen uint64) error {
	h.udp.Restart(gen)
	kept := map[*end]bool{}
	for _, e := range r.rec.Ends {
		k, err := r.add(e)
		if err != nil {
			return err
		}
		if l := r.live.byCookie[e.TCP.Cookie]; l != nil && k.listens() && l.tcp.State == stateListen {
			k.keep(l)
			kept[l] = true
		}
	}
	if err := errors.Join(h.guards.dropAll(), r.live.cut(ctx, kept)); err != nil {
		return err
	}
	h.mu.Lock()
	for _, p := range h.byCookie {
		p.relay.abort()
	}
	clear(h.byCookie)
	clear(h.dialed)
	h.prune()
	h.keepPorts(func(p *port) bool { return kept[r.live.byCookie[p.cookie]] })
	h.mu.Unlock()
	// Listeners first, or a connection could get one of their ports.
	err := inTurn(r.live.files, where(r.sockets, func(k *socket) bool { return k.fresh && !k.connected() }), func(k *socket) error {
		return k.named("bind", k.made(func() error { return k.bindHosted(h) }))
	})
	paired := func(k *socket) bool { return k.want.Remote != "" && !k.want.PeerGone }
	if err == nil {
		err = r.reconnect(ctx, h, where(r.sockets, paired), "incarnation "+strconv.FormatUint(gen, 10))
	}
	if err == nil {
		err = inTurn(r.live.files, where(r.sockets, func(k *socket) bool { return k.connected() && !paired(k) }), func(k *socket) error {
			return k.named("rebuild", k.withStandIn(ctx, h))
		})
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sweepAt += 2 * len(r.sockets)
	for _, k := range where(r.sockets, func(k *socket) bool { return k.conn != nil }) {
		h.add(k.cookie, k.conn)
	}
	return err
}

// bindHosted gives a listener, or a socket that was not connected, its virtual address.
func (k *socket) bindHosted(h *Hosted) error {
	// SO_REUSEADDR precedes the bind, or the job's own connections in TIME_WAIT would keep the real port.
	err := errors.Join(k.common(), k.options().Number(sockopt.ReuseAddr, k.want.Options[sockopt.ReuseAddr]))
	if err == nil && k.local.Port() != 0 {
		err = h.bind(k.fd(), k.local, true, true)
	}
	if err == nil && k.listens() {
		err = h.Listen(k.fd(), k.want.Backlog)
	}
	return err
}

// withStandIn makes a connection whose other end no process of the job had: it has its unread bytes, and then ends.
func (k *socket) withStandIn(ctx context.Context, h *Hosted) error {
	fd, other, err := loopbackPair(k.sys, 0)
	if err != nil {
		return err
	}
	want := *k.want
	want.Remote, want.PeerGone, want.Settings = k.remote.String(), true, nil
	p := newJobConn(want, flow{k.local, k.remote})
	k.file, k.conn, p.sent = k.files.Keep(fd), p, h.syn
	delivered, err := k.deliverUnread(ctx, other)
	if err == nil {
		p.actual, err = addressesOf(k.sys, fd)
	}
	if err == nil {
		k.cookie, err = h.buffers.configure(fd, p, End{Flags: k.flags, TCP: &want}, nil)
	}
	if progress.Made(); err != nil {
		return errors.Join(err, k.sys.Close(other))
	}
	if !delivered {
		p.relay = &relay{
			sys: k.sys, out: relayQueue{from: other, to: -1, done: true},
			in: relayQueue{from: -1, to: other, bytes: want.Recv, sent: k.sent, next: uint32(len(want.Recv)), ended: true}, //nolint:gosec // below maxQueue
		}
		go p.relay.run() // ends with the connection
		return nil
	}
	return (&socket{held: k.held, sys: k.sys, want: &want, stand: k.files.Keep(other)}).leave(ctx)
}

// deliverUnread writes the unread bytes of k to the socket at its other end, and reports whether all have arrived.
func (k *socket) deliverUnread(ctx context.Context, other int) (bool, error) {
	all := k.want.Recv
	for idle, arrived := 0, 0; arrived < len(all); idle++ {
		growErr := openWindow(k.sys, k.fd(), len(all)+len(all)/4)
		n, sendErr := k.sys.Send(other, all[k.sent:])
		unread, err := k.sys.SockIoctl(k.fd(), unix.SIOCINQ)
		if k.sent += n; unread > arrived {
			idle, arrived = 0, unread
		}
		if err = errors.Join(growErr, sendErr, err, sleep(ctx, time.Duration(idle)*time.Millisecond)); err != nil || idle > idleBeforeLifting {
			return false, err
		}
	}
	return true, nil
}

// reconnect makes the connections within the job.
func (r *Restored) reconnect(ctx context.Context, h *Hosted, sockets []*socket, name string) error {
	talks := map[side]*talk{}
	for _, k := range sockets {
		e := &end{sys: k.sys, flags: k.flags, local: k.local, remote: k.remote, tcp: *k.want, conn: newJobConn(*k.want, flow{k.local, k.remote})}
		m := &move{end: e, recorded: k.want, restores: k}
		with := m.introduce(h)
		if talks[with] == nil {
			talks[with] = &talk{set: r.live, pod: with.pod, name: name, leads: with.leads(h)}
		}
		talks[with].moves = append(talks[with].moves, m)
	}
	var known sockopt.Known
	g, ctx := errgroup.WithContext(ctx)
	for _, t := range talks {
		g.Go(func() error {
			if err := t.restore(ctx, h, &known); err != nil {
				return fmt.Errorf("stream: connect to %v again: %w", t.pod, err)
			}
			return nil
		})
	}
	return errors.Join(g.Wait(), r.live.files.Trim())
}

// meetAgain is the pause between two attempts to reach a pod that may not know this one yet.
const meetAgain = 20 * time.Millisecond

// restore makes the connections with one pod, a batch at a time.
func (t *talk) restore(ctx context.Context, h *Hosted, known *sockopt.Known) error {
	defer t.hangUp()
	batches, err := t.greet(ctx)
	for ; err != nil && !errors.Is(err, errOtherConnections); batches, err = t.greet(ctx) {
		if ended := sleep(ctx, meetAgain); ended != nil {
			return errors.Join(err, ended)
		}
	}
	h.mu.Lock()
	host, connect := h.host, t.dialBatch
	if h.mu.Unlock(); t.pod == h.self {
		host = loopback()
	}
	if t.leads {
		connect = t.acceptBatch
	}
	for i := 0; err == nil && i < len(batches); i++ {
		batch := batches[i]
		err = t.withBatch(ctx, ctx, batch, func() error {
			ctx, cancel := progress.WithTimeout(ctx, agreed)
			defer cancel()
			err := connect(ctx, batch, host)
			if errors.Is(err, ErrBlocked) {
				connect = t.joinBatch
				err = connect(ctx, batch, host)
			}
			if err != nil {
				return err
			}
			if err := t.restoreBytes(ctx, batch); err != nil {
				return err
			}
			if err := forAll(ctx, batch, func(x *transfer) error { return x.finishRestore(h, known) }); err != nil {
				return err
			}
			return t.set.files.Stow(filesOf(batch))
		})
	}
	return err
}

// recordedStreams is what a pod tells the other of an end in its record.
type recordedStreams struct {
	Unread []byte
	Unsent int
	Closed bool
}

// restoreBytes has each end write what the other had not read.
func (t *talk) restoreBytes(ctx context.Context, batch []*transfer) error {
	mine := make([]recordedStreams, len(batch))
	for i, x := range batch {
		mine[i] = recordedStreams{x.tcp.Recv, len(x.tcp.Send), x.tcp.Closed}
	}
	theirs, err := exchangeList(ctx, t, mine)
	for i := 0; err == nil && i < len(batch); i++ {
		x, peer := batch[i], theirs[i]
		x.left, x.restores.shutRead = slices.Concat(peer.Unread, x.tcp.Send), x.tcp.EOF && !peer.Closed
		x.writeAt = uint32(len(x.left)) //nolint:gosec // positions wrap
		if x.asked = len(x.tcp.Recv) + peer.Unsent; x.asked > narrow {
			err = openWindow(x.sys, x.fd(), x.asked)
		}
	}
	if err != nil {
		return err
	}
	return t.fill(ctx, batch)
}

// finishRestore makes the new connection the socket of the record's end.
func (x *transfer) finishRestore(h *Hosted, known *sockopt.Known) (err error) {
	k := x.restores
	if r := x.replacement; r != nil {
		err = x.file.Close() // the relay has a duplicate
		x.file, k.conn, k.cookie = r.file, r.jobConn, r.cookie
	} else {
		if k.conn = x.conn; x.joined {
			known = nil
		}
		k.cookie, err = h.buffers.configure(x.fd(), k.conn, End{Flags: k.flags, TCP: x.recorded}, known)
	}
	k.file = x.file
	progress.Made()
	return k.named("set the options of", err)
}

// releaseHosted ends the streams that had ended, and takes the guards.
func (r *Restored) releaseHosted(ctx context.Context, h *Hosted) error {
	return each(ctx, r.live.files, r.sockets, grain, func(k *socket) error {
		if k.conn == nil {
			return k.named("finish", k.finishTree())
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		return k.named("finish", errors.Join(k.end(k.want.Closed, k.shutRead), h.guard(k.conn, k.fd())))
	})
}
