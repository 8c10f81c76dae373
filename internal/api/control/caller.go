package control

import (
	"context"
	"fmt"
	"net"
	"os"

	"github.com/lampause/lampause/internal/kernel"
)

// Caller is who asks: the peer credentials of a unix socket, as seen in this
// daemon's user namespace.
type Caller struct {
	UID, GID uint32
	Groups   []uint32 // the others that the process is in, whatever lists them
}

type callerKey struct{}

// WithCaller returns a context of a request of c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller of a control request.
func CallerOf(ctx context.Context) (Caller, bool) {
	c, ok := ctx.Value(callerKey{}).(Caller)
	return c, ok
}

// May reports whether c may command a job owned by uid: its owner may, and the
// user who runs the daemons.
func (c Caller) May(uid uint32) bool { return c.UID == uid || c.RunsDaemons() }

// RunsDaemons reports whether c is the user who runs the daemons.
func (c Caller) RunsDaemons() bool { return int(c.UID) == os.Getuid() }

// ConnCaller returns who is at the other end of a unix connection.
func ConnCaller(conn net.Conn) (Caller, error) {
	cred, err := Peer(conn)
	if err != nil {
		return Caller{}, fmt.Errorf("peer credentials: %w", err)
	}
	c := Caller{UID: cred.Uid, GID: cred.Gid}
	err = socketOf(conn, func(fd int) (err error) {
		c.Groups, err = kernel.New(nil).PeerGroups(fd)
		return err
	})
	return c, err
}

// ConnContext is the hook of an http.Server on a unix socket that lets its handlers use CallerOf.
func ConnContext(ctx context.Context, conn net.Conn) context.Context {
	if c, err := ConnCaller(conn); err == nil {
		return WithCaller(ctx, c)
	}
	return ctx
}
