package message

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/fdstore"
	"github.com/lampause/lampause/internal/kernel/netnames"
)

// DescribeUnix describes a unix socket, without its queue and its links to other
// sockets. root and cwd are the root and the working directory of its process. why is
// not empty when the socket cannot come back.
func DescribeUnix(sys *kernel.Sys, fd int, info *kernel.UnixInfo, root, cwd string) (u *image.UnixEnd, why string, err error) {
	u = &image.UnixEnd{Type: info.Type, ShutR: info.Shutdown&1 != 0, ShutW: info.Shutdown&2 != 0}
	u.Name, u.Backlog = info.Name, info.Backlog
	listens, err := sys.SockInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN)
	if err != nil {
		return nil, "", err
	}
	if u.Listen = listens != 0; !u.Listen {
		u.Backlog = 0
	}
	if info.Peered {
		if u.Remote, err = sys.UnixPeerName(fd); err != nil && !errors.Is(err, unix.ENOTCONN) {
			return nil, "", err
		}
	}
	if u.SocketOptions, why, err = options(sys, fd, unix.AF_UNIX).Read(); err != nil || why != "" {
		return u, why, err
	}
	if len(u.Name) > 0 && u.Name[0] != 0 {
		why, err = describeFile(fd, u, info, root, cwd)
	}
	return u, why, err
}

// describeFile notes where the file of a socket's name is, or that it is gone.
func describeFile(fd int, u *image.UnixEnd, info *kernel.UnixInfo, root, cwd string) (why string, err error) {
	path := string(u.Name)
	if !filepath.IsAbs(path) {
		u.NameDir, path = cwd, filepath.Join(cwd, path)
	}
	var st unix.Stat_t
	err = unix.Lstat(root+path, &st)
	switch isSocket := st.Mode&unix.S_IFMT == unix.S_IFSOCK; {
	case err == nil && isSocket && uint32(st.Ino) == info.FileIno: //nolint:gosec // what the kernel tells of it
		u.Mode = st.Mode & 0o7777
		return "", nil
	case err == nil && !isSocket:
		why = fmt.Sprintf("a file that is no socket has its name now, %s", u.Name)
	case u.NameDir != "" && (!accepted(u) || strings.HasSuffix(cwd, " (deleted)")):
		why = fmt.Sprintf("the file of its name, %s, is not in the working directory", u.Name)
	default:
		u.Deleted = true
		return "", nil
	}
	if found, err := locate(fd, u, root); found || err != nil {
		return "", err
	}
	return why, nil
}

// accepted reports whether u came out of a listener's queue: such a socket has
// the listener's name without having been bound.
func accepted(u *image.UnixEnd) bool {
	return !u.Listen && len(u.Remote) == 0 && u.Type != unix.SOCK_DGRAM
}

// UnixSocket is a unix socket of an image that comes back.
type UnixSocket struct {
	Want *image.UnixEnd
	// File is a live socket that stays, or nil; Make fills it in.
	File  *fdstore.File
	stand *fdstore.File // our stand-in for an other end that no process has
	kept  bool          // File was given
	waits bool          // in a listener's queue
}

// Unix makes the unix sockets of an image. Sockets are indexed by description,
// from 1.
type Unix struct {
	// Abstract translates the abstract names of unix sockets. It may be nil.
	Abstract *netnames.Abstract
	// BindInside, unless nil, binds our socket to an absolute path of the processes where chroot(2) is not permitted.
	BindInside func(fd int, name []byte) error

	sys     *kernel.Sys
	store   *fdstore.Store
	root    string // of the processes, as we reach it
	sockets map[int]*UnixSocket
	ids     []int                    // ascending
	named   map[string][]*UnixSocket // listeners and datagram sockets, by name
	// mine says which names live sockets of the same processes have: their
	// files may be replaced.
	mine map[Bound]bool
	// temporary are listeners for connections whose own listener is gone, by name.
	temporary map[string]*UnixSocket
	dirs      map[string]string             // by name: what it is relative to
	files     map[*UnixSocket]*fdstore.File // O_PATH descriptors of the files of deleted names
}

// NewUnix returns the maker of the unix sockets among descs, whose names are in the file
// tree root. mine are names that live sockets of the same processes have, nil for none. New
// sockets belong to store.
func NewUnix(sys *kernel.Sys, store *fdstore.Store, root string, descs []image.Description, mine map[Bound]bool) *Unix {
	x := &Unix{sys: sys, root: root, sockets: map[int]*UnixSocket{}, mine: mine, temporary: map[string]*UnixSocket{}, dirs: map[string]string{}}
	x.store, x.files, x.named = store, map[*UnixSocket]*fdstore.File{}, map[string][]*UnixSocket{}
	for i := range descs {
		if u := descs[i].Unix; u != nil {
			x.sockets[i+1] = &UnixSocket{Want: u}
			x.ids = append(x.ids, i+1)
			if len(u.Name) > 0 {
				x.dirs[string(u.Name)] = u.NameDir
			}
			if u.Listen || u.Type == unix.SOCK_DGRAM {
				x.named[string(u.Name)] = append(x.named[string(u.Name)], x.sockets[i+1])
			}
		}
	}
	for _, l := range x.sockets {
		for _, id := range l.Want.Waiting {
			if k := x.sockets[id]; k != nil {
				k.waits = true
			}
		}
	}
	return x
}

// Socket returns the socket of a description, nil for none.
func (x *Unix) Socket(desc int) *UnixSocket { return x.sockets[desc] }

// Keep says that a live socket stays in the place of a description.
func (x *Unix) Keep(desc int, live *fdstore.File) {
	k := x.sockets[desc]
	k.File, k.kept = live, true
}

// Make creates the sockets that are missing, and empties those that exist.
//
// Expected errors: kernel errors with EADDRINUSE (another program has the
// name), ENOENT (the directory of a path is gone), ECONNREFUSED (nobody answers
// to a name).
func (x *Unix) Make() error {
	for _, step := range []func(k *UnixSocket) error{x.empty, x.deleted, x.unconnected, x.connected, x.datagrams, x.waiting} {
		for _, id := range x.ids {
			k := x.sockets[id]
			if err := errors.Join(step(k), x.store.Trim()); err != nil {
				return fmt.Errorf("unix socket %s: %w", k.name(), err)
			}
		}
	}
	return nil
}

// name describes the socket for messages.
func (k *UnixSocket) name() string {
	switch n := k.Want.Name; {
	case len(n) == 0 && len(k.Want.Remote) == 0:
		return "without a name"
	case len(n) == 0:
		return fmt.Sprintf("to %q", bytes.ReplaceAll(k.Want.Remote, []byte{0}, []byte{'@'}))
	default:
		return fmt.Sprintf("%q", bytes.ReplaceAll(n, []byte{0}, []byte{'@'}))
	}
}

// empty drops what a live socket holds.
func (x *Unix) empty(k *UnixSocket) error {
	if !k.kept {
		return nil
	}
	if err := options(x.sys, k.File.FD(), unix.AF_UNIX).Quiet(); err != nil {
		return err
	}
	if !k.Want.Listen && k.Want.Type != unix.SOCK_DGRAM && k.Want.Peer == 0 {
		return nil // it was never connected: reading is an error
	}
	if !k.Want.Listen {
		return drain(x.sys, k.File.FD(), k.Want.Type)
	}
	return x.sys.DrainBacklog(k.File.FD(), func(int) error { return nil })
}

// deleted is the variant of unconnected for sockets whose names were deleted. They come first, as
// another socket may have taken the name since then.
func (x *Unix) deleted(k *UnixSocket) error {
	if !k.Want.Deleted {
		return nil
	}
	return x.unconnected(k)
}

// unconnected makes listeners, and sockets that have no other end (yet).
func (x *Unix) unconnected(k *UnixSocket) (err error) {
	if k.File != nil {
		return nil
	}
	w := k.Want
	if !w.Listen && (w.Type != unix.SOCK_DGRAM && (w.Peer != 0 || len(w.Remote) > 0 || w.ShutR || w.ShutW || w.Gone) ||
		w.Type == unix.SOCK_DGRAM && len(w.Name) == 0 && len(w.Remote) == 0 && (w.Peer != 0 || w.Gone)) {
		return nil
	}
	if k.File, err = x.store.Make(x.sys.NewSocket(unix.AF_UNIX, w.Type)); err != nil {
		return err
	}
	if err := x.bind(k); err != nil || !w.Listen {
		return err
	}
	return x.sys.Listen(k.File.FD(), w.Backlog)
}

// listener returns the listener with a name, and makes a temporary one when there
// is none.
func (x *Unix) listener(name []byte, typ int) (*UnixSocket, error) {
	for _, l := range x.named[string(name)] {
		if l.Want.Listen && l.Want.Type == typ {
			return l, nil
		}
	}
	if l := x.temporary[string(name)]; l != nil {
		return l, nil
	}
	l := &UnixSocket{Want: &image.UnixEnd{Type: typ}}
	l.Want.Name, l.Want.NameDir, l.Want.Listen, l.Want.Backlog = name, x.dirs[string(name)], true, 1
	if l.Want.Mode = 0o600; name[0] != 0 {
		err := x.where(name, l.Want.NameDir, func(path string) error { return unix.Lstat(path, &unix.Stat_t{}) })
		l.Want.Deleted = err != nil
	}
	var err error
	if l.File, err = x.store.Make(x.sys.NewSocket(unix.AF_UNIX, typ)); err != nil {
		return nil, err
	}
	x.temporary[string(name)] = l
	if err := x.bind(l); err != nil {
		return nil, err
	}
	return l, x.sys.Listen(l.File.FD(), 1)
}

// connected makes streams and socketpairs, with both ends.
func (x *Unix) connected(k *UnixSocket) error {
	if k.File != nil || k.waits {
		return nil
	}
	peer := x.sockets[k.Want.Peer]
	if peer == nil {
		peer = &UnixSocket{Want: &image.UnixEnd{Type: k.Want.Type}}
		peer.Want.Remote = k.Want.Name
		// Any other name may belong to a server outside, such as a name service, and is not ours to bind.
		if _, ours := x.dirs[string(k.Want.Remote)]; ours {
			peer.Want.Name = k.Want.Remote
		}
	}
	err := x.pair(k, peer)
	if x.sockets[k.Want.Peer] == nil {
		k.stand = peer.File
	}
	return err
}

func (x *Unix) pair(k, peer *UnixSocket) error {
	server, client := k, peer
	if len(k.Want.Name) == 0 && len(peer.Want.Name) == 0 {
		fds, err := x.sys.SocketPair(k.Want.Type)
		if err == nil {
			k.File, peer.File = x.store.Keep(fds[0]), x.store.Keep(fds[1])
		}
		return err
	}
	if !x.listens(k) && (x.listens(peer) || len(k.Want.Name) == 0) {
		server, client = peer, k
	}
	l, err := x.listener(server.Want.Name, server.Want.Type)
	if err != nil {
		return err
	}
	if err := x.connect(client, l); err != nil {
		return err
	}
	fd, ok, err := x.sys.Accept(l.File.FD())
	if err == nil && !ok {
		err = unix.ECONNABORTED
	}
	if err == nil {
		server.File = x.store.Keep(fd)
	}
	return err
}

// listens reports whether k has the name of a listener of the image.
func (x *Unix) listens(k *UnixSocket) bool {
	return len(k.Want.Name) > 0 && slices.ContainsFunc(x.named[string(k.Want.Name)], func(l *UnixSocket) bool { return l.Want.Listen })
}

// connect makes k and connects it to a listener.
func (x *Unix) connect(k, l *UnixSocket) (err error) {
	if k.File, err = x.store.Make(x.sys.NewSocket(unix.AF_UNIX, k.Want.Type)); err != nil {
		return err
	}
	if err := x.sys.SetFileFlags(k.File.FD(), unix.O_NONBLOCK); err != nil { // its own flags come later
		return err
	}
	if err := x.bind(k); err != nil {
		return err
	}
	return x.dial(k.File.FD(), l)
}

// waiting fills the queue of a listener.
func (x *Unix) waiting(l *UnixSocket) error {
	for _, id := range l.Want.Waiting {
		k := x.sockets[id]
		if k == nil || k.File != nil {
			return fmt.Errorf("%w: socket %d waits to be accepted", image.ErrCorrupt, id)
		}
		if err := x.connect(k, l); err != nil {
			return err
		}
	}
	return nil
}

// datagrams connects datagram sockets to the names they had chosen.
func (x *Unix) datagrams(k *UnixSocket) error {
	w := k.Want
	if w.Type != unix.SOCK_DGRAM {
		return nil
	}
	if len(w.Remote) == 0 {
		if k.kept && w.Peer == 0 && !w.Gone {
			return x.sys.Disconnect(k.File.FD())
		}
		return nil
	}
	to := x.sockets[w.Peer]
	if to == nil { // of another program
		to = &UnixSocket{Want: &image.UnixEnd{}}
		to.Want.Name, to.Want.NameDir = w.Remote, cmp.Or(x.dirs[string(w.Remote)], w.NameDir)
	}
	err := x.dial(k.File.FD(), to)
	if x.sockets[w.Peer] == nil && (errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ECONNREFUSED)) {
		return x.sys.Disconnect(k.File.FD()) // that program is not here: sending fails, as after its end
	}
	return err
}
