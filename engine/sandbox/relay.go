package sandbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/journal/witness"
)

// Relay is the abstract socket through which `lam proc rollback` reaches the init of a program. The command that
// supervises the program serves it: for each connection a greeting byte, a question and its answer.
type Relay string

// greetingLimit is how long a supervisor may take to accept. It may be stopped, with its program.
const greetingLimit = 5 * time.Second

// relayLimit bounds one question.
const relayLimit = time.Minute

// NewRelay returns an unused name.
func NewRelay() Relay { return Relay("@lampause-" + rand.Text()) }

// Serve passes the questions of our user and of root to init, until the result is closed.
func (r Relay) Serve(ctx context.Context, init witness.Asker) (io.Closer, error) {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: string(r)})
	if err != nil {
		return nil, err
	}
	go func() {
		for conn, err := l.AcceptUnix(); err == nil; conn, err = l.AcceptUnix() {
			if isOwner(conn) {
				_ = passQuestion(ctx, conn, init) // the asker reports the missing answer
			}
			_ = conn.Close()
		}
	}()
	return l, nil
}

func isOwner(conn *net.UnixConn) (is bool) {
	raw, err := conn.SyscallConn()
	return err == nil && raw.Control(func(fd uintptr) {
		peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
		is = err == nil && (peer.Uid == 0 || int(peer.Uid) == os.Geteuid())
	}) == nil && is
}

func passQuestion(ctx context.Context, conn net.Conn, init witness.Asker) error {
	_, err := conn.Write([]byte{0})
	if err = errors.Join(err, conn.SetDeadline(time.Now().Add(relayLimit))); err != nil {
		return err
	}
	question, err := io.ReadAll(conn)
	if err != nil {
		return err
	}
	answer, err := init.Ask(ctx, question)
	if err == nil {
		_, err = conn.Write(answer)
	}
	return err
}

// Ask implements witness.Asker.
//
// Expected errors: witness.ErrNone, and init has not got the question; those of the connection.
func (r Relay) Ask(_ context.Context, question []byte) ([]byte, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: string(r)})
	if err == nil {
		defer func() { _ = conn.Close() }()
		_ = conn.SetDeadline(time.Now().Add(greetingLimit)) // it is open
		_, err = conn.Read(make([]byte, 1))
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", witness.ErrNone, err)
	}
	_ = conn.SetDeadline(time.Now().Add(relayLimit))
	_, err = conn.Write(question)
	if err = errors.Join(err, conn.CloseWrite()); err != nil {
		return nil, err
	}
	return io.ReadAll(conn)
}
