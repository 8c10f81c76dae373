package pause

import (
	"context"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/stream/message"
)

// splitSockets marks for recreation the live unix sockets that cannot be reset to their state at the epoch.
func (pl *filePlan) splitSockets() {
	waits := map[int]bool{}
	for i := range pl.descs {
		if u := pl.descs[i].want.Unix; u != nil {
			for _, id := range u.Waiting {
				waits[id] = true
			}
		}
	}
	pl.giveUp(func(id int, d *planned) bool { return !pl.stays(d, pl.unixPeer(d)) || waits[id] })

	// A socket whose name was deleted can only be connected to while it is being created, which needs its
	// path. A listener stays as it is when no connection has to be made with it.
	deleted, sought := map[string]bool{}, map[string]bool{}
	for i := range pl.descs {
		if d := &pl.descs[i]; d.want.Unix != nil {
			u, name := d.want.Unix, string(d.want.Unix.Name)
			deleted[name] = deleted[name] || u.Deleted && takesNames(u)
			sought[name] = sought[name] || d.live == nil || len(u.Waiting) > 0 || u.Type == unix.SOCK_DGRAM
			sought[string(u.Remote)] = sought[string(u.Remote)] || d.live == nil
		}
	}
	pl.giveUp(func(_ int, d *planned) bool {
		u := d.want.Unix
		return deleted[string(u.Name)] && sought[string(u.Name)] && takesNames(u)
	})
}

// giveUp marks the chosen live unix sockets and their peers for recreation.
func (pl *filePlan) giveUp(chosen func(id int, d *planned) bool) {
	for i := range pl.descs {
		d := &pl.descs[i]
		if d.want.Unix == nil || d.live == nil || !chosen(i+1, d) {
			continue
		}
		d.live = nil
		if peer := pl.unixPeer(d); peer != nil && pl.unixPeer(peer) == d {
			peer.live = nil
		}
	}
}

// takesNames reports whether others find a socket by its name.
func takesNames(u *image.UnixEnd) bool { return u.Listen || u.Type == unix.SOCK_DGRAM }

// stays reports whether the live socket of d can be reset to its state at the epoch.
func (pl *filePlan) stays(d, peer *planned) bool {
	want, live := d.want.Unix, d.live.unix
	if want.Type != live.Type || want.Listen != live.Listens || string(want.Name) != string(live.Name) || live.Shutdown != 0 || want.ShutR || want.ShutW || want.Gone {
		return false
	}
	if len(want.Name) > 0 && want.Name[0] != 0 && !want.Deleted {
		path := string(want.Name)
		if want.NameDir != "" {
			path = filepath.Join(want.NameDir, path)
		}
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); err != nil || uint32(st.Ino) != live.FileIno {
			return false // the name was removed or replaced
		}
	}
	switch {
	case want.Listen:
		return true
	case want.Type == unix.SOCK_DGRAM && (len(want.Remote) > 0 || want.Peer == 0):
		return true // it can be reconnected or disconnected
	case peer == nil:
		return !live.Peered
	}
	return peer.live != nil && live.PeerIno == peer.live.id.ino && peer.live.unix.Shutdown == 0 &&
		!peer.want.Unix.ShutR && !peer.want.Unix.ShutW
}

// unixPeer returns the other end of d, nil when it was closed at the epoch.
func (pl *filePlan) unixPeer(d *planned) *planned {
	if n := d.want.Unix.Peer; n >= 1 && n <= len(pl.descs) && pl.descs[n-1].want.Unix != nil {
		return &pl.descs[n-1]
	}
	return nil
}

// bound returns the names of the unix sockets.
func (t *fileTable) bound() map[message.Bound]bool {
	names := map[message.Bound]bool{}
	for _, l := range t.descs {
		if l.unix != nil && len(l.unix.Name) > 0 {
			names[message.Bound{Name: string(l.unix.Name), Ino: l.unix.FileIno}] = true
		}
	}
	return names
}

// freeNames closes the live unix sockets that are not kept and have the abstract name of one that has
// to be made. Unlike a path, such a name is free only when its socket is closed.
func (pl *filePlan) freeNames(ctx context.Context) error {
	stays, needed := map[*description]bool{}, map[string]bool{}
	for i := range pl.descs {
		d := &pl.descs[i]
		if stays[d.live] = true; d.live == nil && d.want.Unix != nil && len(d.want.Unix.Name) > 0 && d.want.Unix.Name[0] == 0 {
			needed[string(d.want.Unix.Name)] = true
		}
	}
	for _, l := range pl.live.descs {
		if l.unix == nil || stays[l] || !needed[string(l.unix.Name)] {
			continue
		}
		for _, o := range l.holders {
			b := o.p.Frozen.Batch(o.p.Frozen.Leader())
			b.Call(unix.SYS_CLOSE, uint64(o.num)) //nolint:gosec // a descriptor
			if err := b.Run(ctx); err != nil {
				return fmt.Errorf("rank %d descriptor %d (%s): free its name: %w", o.p.Rank, o.num, o.link, err)
			}
		}
	}
	return nil
}

// makeWay lets sockets that are about to be closed share their addresses with
// those that take their place.
func (pl *filePlan) makeWay(udp *message.UDP) error {
	stays := map[*description]bool{}
	for i := range pl.descs {
		stays[pl.descs[i].live] = true
	}
	for _, l := range pl.live.descs {
		if l.Kind != image.FDUDP || stays[l] {
			continue
		}
		err := pl.live.withDup(l, func(fd int) error {
			return udp.Yield(l.id.name, fd)
		})
		if err != nil {
			return fmt.Errorf("make way: %w", err)
		}
	}
	return nil
}
