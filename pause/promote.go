package pause

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/stream"
	"github.com/lampause/lampause/pause/internal/timing"
	"github.com/lampause/lampause/pause/internal/tree"
)

// settleStreams captures the promoted connections and promotes others, at the end of a stall. The new
// sockets do not change the epoch: a rollback finds the epoch's sockets closed.
//
// Expected errors: those of stream.Set.Settle.
func (p *Pod) settleStreams(ctx context.Context, a args, r *Report) (err error) {
	snap := p.tentative
	if snap == nil || snap.record == nil || p.inventory == nil || p.inventory.set == nil {
		return nil
	}
	begin := time.Now()
	r.Promoted, err = p.inventory.set.Settle(ctx, snap.record, a.peers, stream.Settling{
		Name: strconv.FormatUint(uint64(snap.epoch), 10), Promote: a.promote,
		Replace: p.replaceSockets,
	})
	if r.Promoted > 0 {
		r.TimesMS["settle"] = timing.MS(time.Since(begin))
	}
	return err
}

// replaceSockets puts sockets in the place of those with the given identities: at the same
// descriptors of all processes, and in the same epoll sets.
func (p *Pod) replaceSockets(ctx context.Context, sockets map[uint64]int) error {
	t := p.inventory.files
	watched, _ := t.socketRegistrations()
	items := map[*tree.Process][]stream.Item{}
	for _, o := range t.files {
		cookie, isTCP := t.descs[o.desc-1].cookie()
		if fd, ok := sockets[cookie]; isTCP && ok {
			items[o.p] = append(items[o.p], stream.Item{FD: o.num, CloExec: o.info.Flags&unix.O_CLOEXEC != 0, Socket: fd, Epoll: watched[o]})
		}
	}
	// One after the other: processes may share an epoll set, in which an entry has no owner.
	for _, q := range t.procs {
		if err := stream.Install(ctx, q.Frozen, items[q]); err != nil {
			return fmt.Errorf("rank %d: %w", q.Rank, err)
		}
	}
	return nil
}

// pinSockets prevents the promotion of connections whose epoll registrations no process could recreate.
func (t *fileTable) pinSockets() {
	_, stray := t.socketRegistrations()
	for _, cookie := range stray {
		t.set.Pin(cookie)
	}
}

// socketRegistrations finds for every registration of a TCP socket a descriptor through which it can be
// recreated: one with the registration's number, in a process that has the epoll set. stray lists the
// sockets that have no such descriptor.
func (t *fileTable) socketRegistrations() (by map[*openFile][]stream.Registration, stray []uint64) {
	by = map[*openFile][]stream.Registration{}
	for _, set := range t.descs {
		for _, it := range set.Epoll {
			d := t.descs[it.Desc-1]
			cookie, isTCP := d.cookie()
			if !isTCP {
				continue
			}
			at := func(ep *openFile) int {
				return slices.IndexFunc(d.holders, func(o *openFile) bool { return o.p == ep.p && o.num == it.FD })
			}
			i := slices.IndexFunc(set.holders, func(ep *openFile) bool { return at(ep) >= 0 })
			if i < 0 {
				stray = append(stray, cookie)
				continue
			}
			o := d.holders[at(set.holders[i])]
			by[o] = append(by[o], stream.Registration{EpollFD: set.holders[i].num, Events: it.Events, Data: it.Data})
		}
	}
	return by, stray
}

// cookie returns the identity of a TCP socket.
func (d *description) cookie() (cookie uint64, ok bool) {
	if d.id.kind != image.FDTCP {
		return 0, false
	}
	cookie, err := strconv.ParseUint(d.id.name, 10, 64)
	return cookie, err == nil
}
