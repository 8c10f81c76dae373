package socket

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/base/progress"
)

// ErrTorn says that connections were left half-way between two states. The processes must not
// go on before the whole job has gone back to an epoch.
var ErrTorn = errors.New("connections to another pod are torn")

// Settling says how Settle works.
type Settling struct {
	Name string // of this checkpoint: the same in all pods, and never reused

	// Replace installs our sockets at all descriptors of the sockets that they replace. The map is
	// keyed by the identities of the old sockets.
	Replace func(ctx context.Context, sockets map[uint64]int) error
}

// Bounds of Settle. meeting and agreed count the time without progress.
const (
	meeting  = 3 * time.Second  // until both pods have agreed
	agreed   = 30 * time.Second // for all that they have agreed to
	lastWord = time.Second      // of agreed, after the context has ended: stopping half-way tears the pod
)

// move is an end whose bytes in flight are written again.
type move struct {
	*end
	mine, peer Mark
	recorded   *image.TCPEnd
	name       string  // the same at both ends
	restores   *socket // the end is that of a record, and has no marks
}

// side is the party of a talk. The connections within a pod have two, one for the end with the higher address.
type side struct {
	pod    netip.Addr
	higher bool
}

// introduce names the move, and returns with whom it is carried out.
func (m *move) introduce(h *Hosted) side {
	m.name = min(m.tcp.Local, m.tcp.Remote) + "-" + max(m.tcp.Local, m.tcp.Remote)
	if h.isSelf(m.remote.Addr()) {
		return side{h.self, m.tcp.Local > m.tcp.Remote}
	}
	return side{pod: m.remote.Addr()}
}

// outlast returns the context for the work that the pods have agreed on.
func outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	bound, cancel := progress.WithTimeout(context.WithoutCancel(ctx), agreed)
	off := context.AfterFunc(ctx, func() {
		_ = sleep(bound, lastWord) // else it has ended
		cancel()
	})
	return bound, func() {
		off()
		cancel()
	}
}

// listMoves returns the ends with bytes that have not reached their receiver, by the other pod, which computes the same list.
func (set *Set) listMoves(rec *Record, peers []Mark) map[side][]*move {
	others, recorded := byOurFlow(peers), rec.byCookie()
	out := map[side][]*move{}
	for _, e := range set.ends {
		peer, paired := others[e.flow()]
		if mine := e.mark(); paired && !e.tcp.PeerGone && (overflows(mine, peer) || overflows(peer, mine)) {
			m := &move{end: e, mine: mine, peer: peer, recorded: recorded[e.tcp.Cookie]}
			with := m.introduce(set.streams.hosted)
			out[with] = append(out[with], m)
		}
	}
	return out
}

// waitsForTimer is the number of polls without a byte after which the sender is taken to wait for one of TCP's timers.
const waitsForTimer = 50

// takeOut returns the bytes that the peer has to write again and has no copy of.
func (m *move) takeOut(ctx context.Context) ([]byte, error) {
	if !overflows(m.peer, m.mine) {
		return nil, nil
	}
	all := make([]byte, inFlight(m.peer, m.mine))
	for rest, waits := all, 0; len(rest) > 0; {
		n, _, err := m.sys.Receive(m.fd(), rest)
		if rest = rest[n:]; n == 0 && err == nil {
			_, err = m.sys.Poll(m.fd(), unix.POLLIN, 2) // SO_RCVLOWAT may keep poll from reporting the bytes
			if waits++; waits == waitsForTimer && err == nil {
				err = coverWindow(m.sys, m.fd(), 2*firstWindow)
			}
			err = errors.Join(err, context.Cause(ctx))
		} else {
			waits = 0
		}
		if err != nil {
			return nil, fmt.Errorf("%d of %d bytes taken out: %w", len(all)-len(rest), len(all), err)
		}
	}
	return all, nil
}

// again returns the bytes in flight that are to be written again; back is what takeOut has returned to the peer.
func (m *move) again(back []byte) ([]byte, error) {
	if !overflows(m.mine, m.peer) {
		return nil, nil
	}
	m.recorded.Send, m.recorded.SendSeq = back, m.writeSeq-uint32(len(back))
	if want := inFlight(m.mine, m.peer); len(back) != want {
		return nil, fmt.Errorf("%d bytes to write again, but %d were in flight", len(back), want)
	}
	return back, nil
}
