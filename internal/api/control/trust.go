package control

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/apierror"
)

// Owner returns whose directory dir is, and refuses one that others could have
// prepared or can write to.
//
// Expected errors: a symbolic link, a directory writable by others, and those
// of lstat(2).
func Owner(dir string) (uid int, err error) {
	fi, err := os.Lstat(dir)
	if err != nil {
		return 0, err
	}
	st, ok := fi.Sys().(*syscall.Stat_t)
	switch {
	case !fi.IsDir() || !ok:
		return 0, fmt.Errorf("%s: not a directory", dir)
	case fi.Mode().Perm()&0o022 != 0:
		return 0, fmt.Errorf("%s: writable by others (mode %04o); chmod 700 it", dir, fi.Mode().Perm())
	}
	return int(st.Uid), nil
}

// Dial connects to a daemon's socket beneath the runtime directory dir, if both the
// directory and the daemon belong to the caller or to root: requests carry secrets,
// such as the environment of a job. Root may also ask the cluster of any other user,
// for its lists.
//
// Expected errors: *apierror.Error when there is no such trust; those of dialing.
func Dial(ctx context.Context, dir, socket string) (net.Conn, error) {
	me := os.Geteuid()
	owner, err := Owner(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		owner = me // a missing directory decides nothing
	case err != nil:
		return nil, distrust(err)
	case !trusted(me, owner, owner):
		return nil, distrust(fmt.Errorf("%s: belongs to uid %d, not to you (uid %d)", dir, owner, me))
	}
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return nil, err
	}
	peer, err := Peer(conn)
	if err == nil && !trusted(me, owner, int(peer.Uid)) {
		err = distrust(fmt.Errorf("%s: its daemon belongs to uid %d, not to you (uid %d)", socket, peer.Uid, me))
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// dial connects to a lamd; one that is not trusted ends the search.
func (c *Client) dial(ctx context.Context, socket string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := Dial(ctx, c.where, socket)
	if refused := new(apierror.Error); errors.As(err, &refused) {
		return nil, &stopError{refused}
	}
	return conn, err
}

// trusted reports whether user me may tell secrets to a process of user peer
// that serves in a directory of owner.
func trusted(me, owner, peer int) bool {
	return peer == me || peer == 0 || me == 0 && peer == owner
}

func distrust(err error) error {
	return apierror.New(apierror.Forbidden, "%w", err)
}

// Peer returns who is at the other end of a unix connection; for a server, that is
// who called listen(2). Source: unix(7), SO_PEERCRED.
//
// Expected errors: those of getsockopt(2); not a unix connection.
func Peer(conn net.Conn) (cred *unix.Ucred, err error) {
	err = socketOf(conn, func(fd int) (err error) {
		cred, err = unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
		return err
	})
	return cred, err
}

// IsOwn reports whether the other end of a unix connection is a process of this user.
func IsOwn(conn net.Conn) bool {
	cred, err := Peer(conn)
	return err == nil && int(cred.Uid) == os.Geteuid()
}

// socketOf runs f with the descriptor of a unix connection.
func socketOf(conn net.Conn, f func(fd int) error) error {
	c, ok := conn.(*net.UnixConn)
	if !ok {
		return fmt.Errorf("%T is no unix connection", conn)
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var said error
	err = raw.Control(func(fd uintptr) { said = f(int(fd)) })
	return errors.Join(err, said)
}
