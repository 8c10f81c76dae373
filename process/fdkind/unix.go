package fdkind

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/files/syspath"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/process/socket/message"
)

var unixKind = Kind{
	Name: image.FDUnix, Variant: image.FDUnixPair, Format: unix.S_IFSOCK,
	MatchSocket: matchUnix, Capture: captureUnix,
	Paths: func(d *image.Description) []string {
		if path := SocketPath(d.Unix, d.Unix.Name); path != "" {
			return []string{filepath.Dir(path)}
		}
		return nil
	},
	Reusable: func(*Inventory, *image.Description, *Descriptor) bool { return true }, // splitSockets has the rest
	Regroup:  splitSockets, CreateAll: makeUnix, ResetAll: fillUnix, Verify: verifySocket,
}

// SocketPath returns the path of the socket u or of its peer; "" if name is not a path.
func SocketPath(u *image.UnixEnd, name []byte) string {
	switch {
	case len(name) == 0 || name[0] == 0:
		return ""
	case name[0] == '/':
		return filepath.Clean(string(name))
	}
	return filepath.Join("/", u.NameDir, string(name))
}

func matchUnix(t *Inventory, o *Descriptor, s Socket) (bool, error) {
	if s.Domain != unix.AF_UNIX {
		return false, nil
	}
	info, err := t.Sys.UnixSocket(o.Stat.Ino)
	if errors.Is(err, unix.ENOENT) {
		t.Refuse(o, "unix socket that the kernel does not describe")
		return false, nil
	}
	info.Name = t.Streams.AbstractNames().Virtual(info.Name)
	if o.unix = &info; info.Peered && !info.Named {
		o.ID.kind = image.FDUnixPair
	}
	for _, ino := range info.Waiting {
		t.waiting[ino] = true
	}
	return true, err
}

// captureUnix describes one unix socket and copies what it has not read.
func captureUnix(t *Inventory, d *Description, o *Descriptor) error {
	cwd, err := os.Readlink(procfs.Path(o.P.PID, "cwd"))
	if err != nil {
		return err
	}
	return d.WithDup(func(fd int) error {
		u, why, err := message.DescribeUnix(t.Sys, fd, d.unix, procfs.Root(o.P.PID), cwd)
		if err != nil {
			return err
		}
		d.Unix, u.Remote = u, t.Streams.AbstractNames().Virtual(u.Remote)
		if movedByContainer(t, o, u.Name, u) || u.Type == unix.SOCK_DGRAM && movedByContainer(t, o, u.Remote, u) {
			why = "a unix socket in a container must have the same path on the node: bind its directory under its own name"
		}
		if why != "" {
			t.Refuse(o, "%s", why)
		}
		if u.Listen {
			captureWaiting(t, d, o)
			return nil
		}
		if d.unix.Peered {
			if err := capturePeer(t, d, o, fd); err != nil {
				return err
			}
		}
		if !d.unix.Peered && u.Type != unix.SOCK_DGRAM {
			return nil // it was never connected: reading is an error
		}
		if u.Reset || u.Gone && ofNameService(d) {
			return nil // unread data from the server is lost with the connection
		}
		return captureQueue(t, d, o, fd)
	})
}

// movedByContainer reports whether the name of a socket means another file outside of the container of o.
func movedByContainer(t *Inventory, o *Descriptor, name []byte, u *image.UnixEnd) bool {
	path := SocketPath(u, name)
	return t.Containers.Path(o.P.PID, path) != path
}

// captureWaiting finds the sockets that wait to be accepted.
func captureWaiting(t *Inventory, d *Description, o *Descriptor) {
	for _, ino := range d.unix.Waiting {
		n := byInode(t, ino)
		if n == 0 {
			t.RefuseForNow(o, "a connection from outside of the processes waits to be accepted")
			continue
		}
		d.Unix.Waiting = append(d.Unix.Waiting, n)
	}
}

// capturePeer finds the other end of a connected socket.
func capturePeer(t *Inventory, d *Description, o *Descriptor, fd int) error {
	u := d.Unix
	datagram := u.Type == unix.SOCK_DGRAM
	if d.unix.PeerIno != 0 {
		u.Peer = byInode(t, d.unix.PeerIno)
	}
	external := !datagram && u.Peer == 0 && !t.waiting[o.Stat.Ino] && !peerClosed(d)
	named := len(u.Name) > 0 || len(u.Remote) > 0 // not one end of a pair
	switch {
	case external && ofNameService(d):
		u.Gone, u.ShutR, u.ShutW = true, false, false
	case external && named && t.Servers && !hasName(t, u.Remote, u.Type):
		complete := u.ShutR // the other end has sent all that it ever will
		u.Gone, u.Reset, u.ShutR, u.ShutW = true, !complete, false, false
	case external && d.unix.PeerIno == 0:
		t.RefuseForNow(o, "%q has not accepted its connection yet", u.Remote)
	case d.unix.PeerIno != 0:
		if u.Peer == 0 && !(datagram && len(u.Remote) > 0) {
			to := "the other end"
			if len(u.Remote) > 0 {
				to = strconv.Quote(string(u.Remote))
			}
			t.Refuse(o, "connected to %s, which is in no captured process", to)
		}
	case t.waiting[o.Stat.Ino]:
		n, err := t.Sys.SockIoctl(fd, unix.SIOCOUTQ)
		if err != nil {
			return err
		}
		if n > 0 {
			t.RefuseForNow(o, "data waits behind a connection that was not accepted yet")
		}
	case datagram && len(u.Remote) > 0: // the socket with that name is gone; a later one is found by name
		u.Remote = nil
	default: // closed
		u.Gone, u.ShutR, u.ShutW = true, false, false
	}
	return nil
}

// peerClosed reports whether the other end of a connection was closed, which shuts down both directions.
// An end that waits to be accepted has no inode either.
func peerClosed(d *Description) bool { return d.unix.PeerIno == 0 && d.unix.Shutdown == 3 }

// ofNameService reports whether d has an open connection to a name service.
func ofNameService(d *Description) bool {
	return !peerClosed(d) && syspath.OfNameService(string(d.Unix.Remote))
}

// captureReset records an error that the program has not read yet. Unread bytes precede it, and would be
// lost; that is acceptable only from a server outside.
func captureReset(t *Inventory, d *Description, o *Descriptor, fd int) error {
	u := d.Unix
	unread, err := t.Sys.SockIoctl(fd, unix.SIOCINQ)
	external := len(u.Remote) > 0 && !hasName(t, u.Remote, u.Type)
	if u.Reset = t.Servers && u.Gone && u.Type != unix.SOCK_DGRAM && (unread == 0 || external); !u.Reset {
		t.RefuseForNow(o, "the program has not heard yet that its connection was reset")
	}
	return err
}

// captureQueue copies the messages that were not read, and adds the descriptors that they carry to the
// inventory.
func captureQueue(t *Inventory, d *Description, o *Descriptor, fd int) error {
	// The kernel reports an error only once, to the first reader: a peek would hide it from the program.
	ready, err := t.Sys.Poll(fd, 0, 0)
	if err != nil {
		return err
	}
	if ready&unix.POLLERR != 0 {
		return captureReset(t, d, o, fd)
	}
	q, err := message.Peek(t.Sys, fd, d.Unix.Type, true)
	if errors.Is(err, message.ErrCredentials) {
		t.Refuse(o, "%v", err)
		return nil
	}
	if err != nil {
		return err
	}
	for _, list := range q.Rights {
		t.Held = append(t.Held, list...)
	}
	d.Unix.Queue, d.Unix.From = q.Messages, q.Names()
	for i, actual := range d.Unix.From {
		from := t.Streams.AbstractNames().Virtual(actual)
		d.Unix.From[i] = from
		if len(from) > 0 && !hasName(t, from, unix.SOCK_DGRAM) {
			t.RefuseForNow(o, "an unread message came from %q, which no captured process has", from)
		}
	}
	d.Unix.Passed, err = q.Passed(func(n int) (int, error) { return lookPassed(t, n, o) })
	return err
}

// hasName reports whether a socket of the table with the given type has a name.
func hasName(t *Inventory, name []byte, typ int) bool {
	return len(name) > 0 && slices.ContainsFunc(t.Descs, func(d *Description) bool {
		return d.unix != nil && d.unix.Type == typ && string(d.unix.Name) == string(name)
	})
}

// lookPassed adds a descriptor in flight, which the peek has duplicated into our process, to the
// inventory and returns the number of its description.
func lookPassed(t *Inventory, fd int, through *Descriptor) (int, error) {
	before := len(t.Obstacles)
	o, err := t.AddInFlight(through.P.Rank, fd)
	if err != nil {
		return 0, err
	}
	if len(t.Obstacles) > before {
		t.Obstacles = t.Obstacles[:before]
		t.Refuse(through, "a descriptor on its way through it, %s, cannot be kept", o.Link)
	}
	return o.Desc, nil
}

// byInode returns the number of the unix socket's description, or 0.
func byInode(t *Inventory, ino uint64) int {
	for _, o := range t.withInode(ino) {
		if o.Desc != 0 && t.Descs[o.Desc-1].unix != nil {
			return o.Desc
		}
	}
	return 0
}

// splitSockets marks for recreation the live unix sockets that cannot be reset to their state at the epoch.
func splitSockets(pl *Plan) {
	waits := map[int]bool{}
	for i := range pl.Descs {
		if u := pl.Descs[i].Want.Unix; u != nil {
			for _, id := range u.Waiting {
				waits[id] = true
			}
		}
	}
	giveUp(pl, func(id int, d *Planned) bool { return !stays(pl, d, unixPeer(pl, d)) || waits[id] })

	// A socket whose name was deleted can only be connected to while it is being created, which needs its
	// path. A listener stays as it is when no connection has to be made with it.
	deleted, sought := map[string]bool{}, map[string]bool{}
	for i := range pl.Descs {
		if d := &pl.Descs[i]; d.Want.Unix != nil {
			u, name := d.Want.Unix, string(d.Want.Unix.Name)
			deleted[name] = deleted[name] || u.Deleted && takesNames(u)
			sought[name] = sought[name] || d.Live == nil || len(u.Waiting) > 0 || u.Type == unix.SOCK_DGRAM
			sought[string(u.Remote)] = sought[string(u.Remote)] || d.Live == nil
		}
	}
	giveUp(pl, func(_ int, d *Planned) bool {
		u := d.Want.Unix
		return deleted[string(u.Name)] && sought[string(u.Name)] && takesNames(u)
	})
}

// giveUp marks the chosen live unix sockets and their peers for recreation.
func giveUp(pl *Plan, chosen func(id int, d *Planned) bool) {
	for i := range pl.Descs {
		d := &pl.Descs[i]
		if d.Want.Unix == nil || d.Live == nil || !chosen(i+1, d) {
			continue
		}
		d.Live = nil
		if peer := unixPeer(pl, d); peer != nil && unixPeer(pl, peer) == d {
			peer.Live = nil
		}
	}
}

// takesNames reports whether others find a socket by its name.
func takesNames(u *image.UnixEnd) bool { return u.Listen || u.Type == unix.SOCK_DGRAM }

// stays reports whether the live socket of d can be reset to its state at the epoch.
func stays(pl *Plan, d, peer *Planned) bool {
	want, live := d.Want.Unix, d.Live.unix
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
	return peer.Live != nil && live.PeerIno == peer.Live.id.Ino && peer.Live.unix.Shutdown == 0 &&
		!peer.Want.Unix.ShutR && !peer.Want.Unix.ShutW
}

// unixPeer returns the other end of d, nil when it was closed at the epoch.
func unixPeer(pl *Plan, d *Planned) *Planned {
	if n := d.Want.Unix.Peer; n >= 1 && n <= len(pl.Descs) && pl.Descs[n-1].Want.Unix != nil {
		return &pl.Descs[n-1]
	}
	return nil
}

// Bound returns the names of the unix sockets.
func (t *Inventory) Bound() map[message.Bound]bool {
	names := map[message.Bound]bool{}
	for _, l := range t.Descs {
		if l.unix != nil && len(l.unix.Name) > 0 {
			names[message.Bound{Name: string(l.unix.Name), Ino: l.unix.FileIno}] = true
		}
	}
	return names
}

// FreeNames closes the live unix sockets that are not kept and have the abstract name of one that has
// to be made. Unlike a path, such a name is free only when its socket is closed.
func (pl *Plan) FreeNames(ctx context.Context) error {
	needed := map[string]bool{}
	for i := range pl.Descs {
		d := &pl.Descs[i]
		if d.Live == nil && d.Want.Unix != nil && len(d.Want.Unix.Name) > 0 && d.Want.Unix.Name[0] == 0 {
			needed[string(d.Want.Unix.Name)] = true
		}
	}
	for _, l := range pl.Discarded() {
		if l.unix == nil || !needed[string(l.unix.Name)] {
			continue
		}
		for _, o := range l.Holders {
			if err := o.P.Frozen.Inject(ctx, unix.SYS_CLOSE, uint64(o.Num)); err != nil { //nolint:gosec // a descriptor
				return fmt.Errorf("%v: free its name: %w", o, err)
			}
		}
	}
	return nil
}

// makeUnix recreates the sockets that are gone, and empties the surviving ones.
func makeUnix(x *Restorer) error {
	x.unix = message.NewUnix(x.Sys, x.Store, x.Root, x.Want, x.Bound)
	x.unix.BindInside, x.unix.Abstract = x.BindInside, x.Abstract
	for i := range x.Want {
		if live := x.File(i + 1); live != nil && x.Want[i].Unix != nil {
			x.unix.Keep(i+1, live)
		}
	}
	err := x.unix.Make()
	for id := 1; id <= len(x.Want); id++ {
		if k := x.unix.Socket(id); k != nil {
			x.Put(id, k.File)
		}
	}
	return err
}

// fillUnix resends the unread messages.
func fillUnix(x *Restorer) error {
	err := x.unix.Fill(func(id int) (int, error) {
		if x.File(id) == nil {
			return -1, fmt.Errorf("%w: no description %d", image.ErrCorrupt, id)
		}
		return x.FD(id), nil
	})
	return errors.Join(err, x.closeSockets())
}

// closeSockets closes the sockets that only served to make others.
func (x *Held) closeSockets() error {
	s := x.unix
	if x.unix = nil; s == nil {
		return nil
	}
	return s.Close()
}
