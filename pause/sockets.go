package pause

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/internal/stream/message"
	"github.com/lampause/lampause/internal/syspath"
	"github.com/lampause/lampause/pause/internal/tree"
)

// unsupportedSocket is the obstacle for a kind of socket that this package does not know.
const unsupportedSocket = "this kind of socket is not supported"

// identifyOther accepts unix, UDP, netlink, raw and packet sockets.
func (t *fileTable) identifyOther(o *openFile, id identity) (_ identity, _ *kernel.UnixInfo, why string, err error) {
	fd, err := t.dup(o)
	if err != nil {
		return id, nil, "", err
	}
	defer func() { _ = unix.Close(fd) }() // a duplicate
	domain, err := t.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return id, nil, "", err
	}
	protocol, err := t.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	typ, err2 := t.sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	switch {
	case err != nil || err2 != nil:
		return id, nil, "", errors.Join(err, err2)
	case protocol == unix.IPPROTO_UDP && typ == unix.SOCK_DGRAM && (domain == unix.AF_INET || domain == unix.AF_INET6):
		id.kind, id.family = image.FDUDP, domain
		id.name, id.shutR, id.shutW, err = message.UDPName(t.sys, fd)
		return id, nil, "", err
	case domain == unix.AF_NETLINK:
		id.kind = image.FDNetlink
		o.netlink, why, err = message.DescribeNetlink(t.sys, fd)
		return id, nil, why, err
	case message.IsRaw(domain, typ):
		id.kind = image.FDRaw
		return id, nil, "", nil
	case domain != unix.AF_UNIX:
		return id, nil, unsupportedSocket, nil
	}
	info, err := t.sys.UnixSocket(o.stat.Ino)
	if errors.Is(err, unix.ENOENT) {
		return id, nil, "unix socket that the kernel does not describe", nil
	}
	if err != nil {
		return id, nil, "", err
	}
	id.kind = image.FDUnix
	if info.Peered && !info.Named {
		id.kind = image.FDUnixPair
	}
	return id, &info, "", nil
}

// captureSockets describes the unix and UDP sockets and what is in them. It comes
// first, because it adds descriptors in flight to the inventory.
func (t *fileTable) captureSockets(obs *tree.Obstacles) error {
	waiting := map[uint64]bool{}
	for _, d := range t.descs {
		if d.unix != nil {
			for _, ino := range d.unix.Waiting {
				waiting[ino] = true
			}
		}
	}
	for i := 0; i < len(t.descs); i++ { // it grows
		d := t.descs[i]
		var err error
		o := d.holders[0]
		switch {
		case d.unix != nil:
			err = t.captureUnix(d, o, waiting, obs)
		case d.Kind == image.FDUDP:
			err = t.captureUDP(d, o, obs)
		case d.Kind == image.FDRaw:
			err = t.captureRaw(d, o, obs)
		}
		if err != nil {
			return fmt.Errorf("rank %d descriptor %d (%s): %w", o.p.Rank, o.num, o.link, err)
		}
	}
	return nil
}

func (t *fileTable) captureUDP(d *description, o *openFile, obs *tree.Obstacles) error {
	return t.withDup(d, func(fd int) error {
		u, why, err := message.DescribeUDP(t.sys, fd, t.cfg.Streams.Outside)
		if why != "" {
			obs.AddRetry(o.p, "descriptor %d (%s): %s", o.num, o.link, why)
		}
		d.UDP = u
		return err
	})
}

// captureRaw describes a raw or packet socket. Its packets could only be put back by sending them, and
// other sockets would receive them too.
func (t *fileTable) captureRaw(d *description, o *openFile, obs *tree.Obstacles) error {
	return t.withDup(d, func(fd int) error {
		if ready, err := t.sys.Poll(fd, unix.POLLIN, 0); err != nil || ready&(unix.POLLIN|unix.POLLERR) != 0 {
			obs.AddRetry(o.p, "descriptor %d (%s): a raw or packet socket has packets or errors that were not read", o.num, o.link)
			return err
		}
		r, why, err := message.DescribeRaw(t.sys, fd, o.stat.Ino)
		if why != "" {
			obs.Add(o.p, "descriptor %d (%s): %s", o.num, o.link, why)
		}
		d.Raw = r
		return err
	})
}

// captureUnix describes one unix socket and copies what it has not read.
func (t *fileTable) captureUnix(d *description, o *openFile, waiting map[uint64]bool, obs *tree.Obstacles) error {
	cwd, err := os.Readlink("/proc/" + strconv.Itoa(o.p.PID) + "/cwd")
	if err != nil {
		return err
	}
	return t.withDup(d, func(fd int) error {
		u, why, err := message.DescribeUnix(t.sys, fd, d.unix, proc.Root(o.p.PID), cwd)
		if err != nil {
			return err
		}
		d.Unix = u
		if why != "" {
			obs.Add(o.p, "descriptor %d (%s): %s", o.num, o.link, why)
		}
		if u.Listen {
			t.captureWaiting(d, o, obs)
			return nil
		}
		if d.unix.Peered {
			if err := t.capturePeer(d, o, fd, waiting[o.stat.Ino], obs); err != nil {
				return err
			}
		}
		if !d.unix.Peered && u.Type != unix.SOCK_DGRAM {
			return nil // it was never connected: reading is an error
		}
		if u.Gone && d.unix.PeerIno != 0 {
			return nil // unread data from the server is lost with the connection
		}
		return t.captureQueue(d, o, fd, obs)
	})
}

// captureWaiting finds the sockets that wait to be accepted.
func (t *fileTable) captureWaiting(d *description, o *openFile, obs *tree.Obstacles) {
	for _, ino := range d.unix.Waiting {
		n := t.byInode(ino)
		if n == 0 {
			obs.AddRetry(o.p, "descriptor %d (%s): a connection from outside of the processes waits to be accepted", o.num, o.link)
			continue
		}
		d.Unix.Waiting = append(d.Unix.Waiting, n)
	}
}

// capturePeer finds the other end of a connected socket.
func (t *fileTable) capturePeer(d *description, o *openFile, fd int, waits bool, obs *tree.Obstacles) error {
	u := d.Unix
	datagram := u.Type == unix.SOCK_DGRAM
	switch {
	case d.unix.PeerIno != 0:
		u.Peer = t.byInode(d.unix.PeerIno)
		server := t.cfg.Servers && filepath.IsAbs(string(u.Remote)) || syspath.OfNameService(string(u.Remote))
		if server && u.Peer == 0 && !datagram {
			u.Gone, u.Remote, u.ShutR, u.ShutW = true, nil, false, false
			return nil
		}
		if u.Peer == 0 && !(datagram && len(u.Remote) > 0) {
			to := "the other end"
			if len(u.Remote) > 0 {
				to = strconv.Quote(string(u.Remote))
			}
			obs.Add(o.p, "descriptor %d (%s): connected to %s, which is in no captured process", o.num, o.link, to)
		}
	case waits:
		n, err := t.sys.SockIoctl(fd, unix.SIOCOUTQ)
		if err != nil {
			return err
		}
		if n > 0 {
			obs.AddRetry(o.p, "descriptor %d (%s): data waits behind a connection that was not accepted yet", o.num, o.link)
		}
	case datagram && len(u.Remote) > 0: // the socket with that name is gone; a later one is found by name
		u.Remote = nil
	default: // closed
		u.Gone, u.ShutR, u.ShutW = true, false, false
	}
	return nil
}

// captureQueue copies the messages that were not read, and adds the descriptors that they carry to the
// inventory.
func (t *fileTable) captureQueue(d *description, o *openFile, fd int, obs *tree.Obstacles) error {
	// The kernel reports an error only once, to the first reader: a peek would hide it from the program.
	ready, err := t.sys.Poll(fd, 0, 0)
	if err != nil {
		return err
	}
	if ready&unix.POLLERR != 0 {
		obs.AddRetry(o.p, "descriptor %d (%s): the program has not heard yet that its connection was reset", o.num, o.link)
		return nil
	}
	q, err := message.Peek(t.sys, fd, d.Unix.Type, true)
	if errors.Is(err, message.ErrCredentials) {
		obs.Add(o.p, "descriptor %d (%s): %v", o.num, o.link, err)
		return nil
	}
	if err != nil {
		return err
	}
	for _, list := range q.Rights {
		t.passed = append(t.passed, list...)
	}
	d.Unix.Queue, d.Unix.From = q.Messages, q.Names()
	for _, from := range d.Unix.From {
		if len(from) > 0 && !t.hasName(from) {
			obs.AddRetry(o.p, "descriptor %d (%s): an unread message came from %q, which no captured process has", o.num, o.link, from)
		}
	}
	d.Unix.Passed, err = q.Passed(func(n int) (int, error) { return t.lookPassed(n, o, obs) })
	return err
}

// hasName reports whether a datagram socket of the table has a name.
func (t *fileTable) hasName(name []byte) bool {
	return slices.ContainsFunc(t.descs, func(d *description) bool {
		return d.unix != nil && d.unix.Type == unix.SOCK_DGRAM && string(d.unix.Name) == string(name)
	})
}

// lookPassed adds a descriptor in flight, which the peek has duplicated into our process, to the
// inventory and returns the number of its description.
func (t *fileTable) lookPassed(fd int, through *openFile, obs *tree.Obstacles) (int, error) {
	self := os.Getpid()
	if _, ok := t.pidfds[self]; !ok {
		n, err := t.sys.PidfdOpen(self)
		if err != nil {
			return 0, err
		}
		t.pidfds[self] = n
	}
	found := &tree.Obstacles{}
	o := &openFile{p: &tree.Process{Rank: through.p.Rank, PID: self}, num: fd}
	err := t.look(o)
	if err == nil {
		err = t.join(o, found)
	}
	if err == nil {
		err = t.checkLease(t.descs[o.desc-1], found)
	}
	if err != nil {
		return 0, err
	}
	if len(found.List) > 0 {
		obs.Add(through.p, "descriptor %d (%s): a descriptor on its way through it, %s, cannot be kept", through.num, through.link, o.link)
	}
	return o.desc, nil
}

// byInode returns the number of the unix socket's description, or 0.
func (t *fileTable) byInode(ino uint64) int {
	for i, d := range t.descs {
		if d.unix != nil && d.id.ino == ino {
			return i + 1
		}
	}
	return 0
}
