package podconn

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/trust"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/internal/unixsock"
)

// Port is the port on which a node's daemon accepts connections from other nodes.
const Port = 7949

// Timeouts for making a connection.
const (
	reach  = 2 * time.Second // for the other host to answer
	making = 5 * time.Second // for all of it
)

// Exchange makes the connections of a node's pods. It is the daemon's part: the daemon has the
// node's address, port and identity, which the owners of jobs must not have.
type Exchange struct {
	Addr     netip.Addr // of the node
	Port     int        // the same on all nodes; 0 = Port
	Identity *trust.Identity
	Dir      string // of the daemon: Socket
	Pods     string // directory of the pods' directories, each named after its pod
	Log      zerolog.Logger
}

// Run makes connections until ctx ends. Existing ones stay open after that.
//
// Expected errors: ctx.Err(); those of listen(2), among them EADDRINUSE.
func (x *Exchange) Run(ctx context.Context) error {
	if x.Port == 0 {
		x.Port = Port
	}
	asks, err := unixsock.Listen("unixpacket", filepath.Join(x.Dir, Socket), 0o666)
	if err != nil {
		return fmt.Errorf("podconn: %w", err)
	}
	var lc net.ListenConfig
	lc.SetMultipathTCP(false) // connections become those of ranks
	tcp, err := lc.Listen(ctx, "tcp", net.JoinHostPort(x.Addr.String(), strconv.Itoa(x.Port)))
	if err != nil {
		return errors.Join(fmt.Errorf("podconn: %w", err), asks.Close())
	}
	if tcp, err = x.Identity.Listen(tcp); err != nil {
		return errors.Join(fmt.Errorf("podconn: %w", err), asks.Close())
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return accept(ctx, asks, x.ask, x.Log) })
	g.Go(func() error { return accept(ctx, tcp, x.admit, x.Log) })
	return g.Wait()
}

// accept serves the connections of ln, each within making.
func accept(ctx context.Context, ln net.Listener, serve func(context.Context, net.Conn) error, log zerolog.Logger) error {
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	var calls sync.WaitGroup
	defer calls.Wait()
	for {
		c, err := ln.Accept()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil { // out of descriptors, mostly
			log.Warn().Err(err).Msg("no connections for a moment")
			wait.Sleep(ctx, 100*time.Millisecond)
			continue
		}
		calls.Go(func() {
			call, cancel := context.WithTimeout(ctx, making)
			defer cancel()
			bare := trust.Bare(c)
			defer func() { _ = bare.Close() }()
			defer interrupt(call, c)()
			if err := serve(call, c); err != nil {
				log.Debug().Err(err).Msg("connection not made")
			}
		})
	}
}

// interrupt makes reads and writes of c fail when ctx ends, until it is cancelled.
func interrupt(ctx context.Context, c net.Conn) (off func() bool) {
	return context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Unix(1, 0)) })
}

// ask serves a supervisor of this node that wants a connection.
func (x *Exchange) ask(ctx context.Context, conn net.Conn) error {
	c, ok := conn.(*net.UnixConn)
	if !ok {
		return fmt.Errorf("%T is no unix connection", conn)
	}
	var want header
	if _, err := hear(c, &want); err != nil {
		return err
	}
	err := x.owns(c, want.maker())
	var made *os.File
	if err == nil {
		made, err = x.dial(ctx, want)
	}
	if err != nil {
		return errors.Join(err, say(c, answerOf(err), -1))
	}
	defer func() { _ = made.Close() }() // the supervisor has its copy
	return say(c, answer{}, int(made.Fd()))
}

// owns checks that a supervisor belongs to the owner of the pod for which it speaks.
func (x *Exchange) owns(c net.Conn, id job.PodID) error {
	cred, err := control.Peer(c)
	if err != nil {
		return err
	}
	fi, err := os.Stat(x.podDir(id))
	if err != nil {
		return fmt.Errorf("pod %v is not here: %w", id, err)
	}
	if st, ok := fi.Sys().(*syscall.Stat_t); !ok || st.Uid != cred.Uid {
		return fmt.Errorf("uid %d is not the owner of job %d", cred.Uid, id.Job)
	}
	return nil
}

func (x *Exchange) podDir(id job.PodID) string { return filepath.Join(x.Pods, id.String()) }

// begin is sent in the clear by the dialling side after the last message of a handshake:
// from here on the connection belongs to the pods. The other side has sent nothing after that
// message, so no later data is lost in the buffers of TLS.
const begin = 0x01

// dial makes a connection to a pod on another host.
func (x *Exchange) dial(ctx context.Context, want header) (*os.File, error) {
	d := &net.Dialer{Timeout: reach}
	c, err := x.Identity.Dial(ctx, d, net.JoinHostPort(want.Host.String(), strconv.Itoa(x.Port)), "")
	if err != nil {
		return nil, fmt.Errorf("no way to the other host from %v: %w", x.Addr, err)
	}
	bare := trust.Bare(c)
	defer func() { _ = bare.Close() }() // a copy lives on
	defer interrupt(ctx, c)()
	var got answer
	if err := errors.Join(writeLine(c, want), readLine(c, &got)); err != nil {
		return nil, fmt.Errorf("%v: %w", want.Host, err)
	}
	if got.Error != "" {
		return nil, fmt.Errorf("%v: %w", want.Host, got.err())
	}
	if _, err := bare.Write([]byte{begin}); err != nil {
		return nil, err
	}
	return fileOf(bare)
}

// admit hands a connection that another host made to the pod it is meant for.
func (x *Exchange) admit(ctx context.Context, c net.Conn) error {
	if first, err := peekByte(trust.Bare(c)); err != nil {
		return err
	} else if first == programMark {
		return x.handOff(ctx, trust.Bare(c))
	}
	var want header
	if err := readLine(c, &want); err != nil {
		return err
	}
	pod, err := x.offer(ctx, want)
	if err != nil {
		return errors.Join(err, writeLine(c, answerOf(err)))
	}
	defer func() { _ = pod.Close() }()
	defer interrupt(ctx, pod)()
	if err := writeLine(c, answer{}); err != nil {
		return err
	}
	bare := trust.Bare(c)
	first := make([]byte, 1)
	if _, err := io.ReadFull(bare, first); err != nil {
		return err
	}
	return give(pod, want, bare)
}

// handOff gives a pod a connection that a program has made. The pod decides whether that is the job's.
func (x *Exchange) handOff(ctx context.Context, c net.Conn) error {
	var want header
	if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
		return err
	}
	if err := readLine(c, &want); err != nil {
		return err
	}
	if want.Program == nil {
		return errors.New("a connection without a certificate is not that of a program")
	}
	pod, err := x.offer(ctx, want)
	if err != nil {
		return err
	}
	defer interrupt(ctx, pod)()
	return errors.Join(give(pod, want, c), pod.Close())
}

// give sends a pod a copy of the connection that it has agreed to take.
func give(pod *net.UnixConn, want header, c net.Conn) error {
	f, err := fileOf(c)
	if err != nil {
		return err
	}
	return errors.Join(say(pod, want, int(f.Fd())), f.Close())
}

// peekByte waits for the first byte of a TCP connection, and leaves it unread.
func peekByte(c net.Conn) (byte, error) {
	raw, err := c.(*net.TCPConn).SyscallConn() //nolint:forcetypeassert // by its listener
	if err != nil {
		return 0, err
	}
	var first [1]byte
	err = raw.Read(func(fd uintptr) bool {
		_, _, err := unix.Recvfrom(int(fd), first[:], unix.MSG_PEEK) //nolint:gosec // a descriptor
		return !errors.Is(err, unix.EAGAIN)                          // the next read reports any other
	})
	return first[0], err
}

// offer asks a supervisor of this node whether it takes a connection.
func (x *Exchange) offer(ctx context.Context, want header) (*net.UnixConn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unixpacket", filepath.Join(x.podDir(want.taker()), directSocket))
	if err != nil {
		return nil, fmt.Errorf("pod %v is not here: %w", want.taker(), err)
	}
	c := conn.(*net.UnixConn) //nolint:forcetypeassert // by the name of the network
	defer interrupt(ctx, c)()
	var got answer
	if err = x.owns(c, want.taker()); err == nil { // the owner's directory may lead to another user's pod
		err = say(c, want, -1)
	}
	if err == nil {
		_, err = hear(c, &got)
	}
	if err = errors.Join(err, got.err()); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// fileOf returns a copy of a TCP connection's descriptor.
func fileOf(c net.Conn) (*os.File, error) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return nil, fmt.Errorf("%T is no TCP connection", c)
	}
	return tcp.File()
}

// writeLine sends v as one line of JSON.
func writeLine(c net.Conn, v any) error { return json.NewEncoder(c).Encode(v) }

// readLine receives a line of writeLine, after which the other side waits.
func readLine(c net.Conn, v any) error {
	b := make([]byte, maxMessage)
	for n := 0; n < len(b); {
		m, err := c.Read(b[n:])
		if n += m; bytes.HasSuffix(b[:n], []byte{'\n'}) {
			return json.Unmarshal(b[:n], v)
		}
		if err != nil {
			return err
		}
	}
	return errors.New("message too long")
}
