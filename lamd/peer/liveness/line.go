package liveness

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/job"
)

// message is a line of JSON on a lifeline. Builds are named by their MAC.
type message struct {
	Hello string `json:"hello,omitempty"` // the sender, in the first message
	Lost  string `json:"lost,omitempty"`
	Bye   bool   `json:"bye,omitempty"` // the end of the lifeline is no loss
}

// line is the lifeline to one build of a pod.
type line struct {
	peer   job.PodAddress
	cancel context.CancelFunc
	done   <-chan struct{}

	conn        net.Conn   // nil while there is none
	target      netip.Addr // peer.Host, once it has been reached
	closed      bool
	unreachable bool // no connection could be made for connectLimit
}

// The pause between two attempts to connect doubles within these bounds.
const (
	firstPause = 10 * time.Millisecond
	lastPause  = time.Second
)

// startLine keeps a lifeline connected until it is closed.
func (s *Set) startLine(peer job.PodAddress) *line {
	ctx, cancel := context.WithCancel(context.Background())
	l := &line{peer: peer, cancel: cancel, done: ctx.Done()}
	go func() {
		reached := time.Now()
		for pause := firstPause; ctx.Err() == nil; pause = min(2*pause, lastPause) {
			if conn, err := s.connect(ctx, peer); err == nil {
				s.serve(l, conn)
				reached = time.Now()
			}
			s.mu.Lock()
			l.unreachable = time.Since(reached) > connectLimit
			s.mu.Unlock()
			wait.Sleep(ctx, pause)
		}
	}()
	return l
}

func (s *Set) connect(ctx context.Context, peer job.PodAddress) (net.Conn, error) {
	fd, err := s.cfg.Join(ctx, peer.IP, "lifeline")
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), "lifeline") //nolint:gosec // a descriptor
	defer f.Close()                          //nolint:errcheck // the connection has a copy
	conn, err := net.FileConn(f)
	if tcp, ok := conn.(*net.TCPConn); ok {
		// Firewalls must not forget the connection, and no outage may end it. It has a port of the daemon, and may outlive that.
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 2 * time.Minute, Interval: 2 * time.Minute, Count: 127})
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, 0)
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	}
	return conn, err
}

// serve uses a connection until it ends.
func (s *Set) serve(l *line, conn net.Conn) {
	defer conn.Close() //nolint:errcheck // it may be closed already
	s.mu.Lock()
	if !l.closed {
		l.conn = conn
	}
	greeted := l.send(message{Hello: s.self.MAC})
	s.mu.Unlock()
	final := greeted && s.receive(l, json.NewDecoder(conn))
	s.mu.Lock()
	defer s.mu.Unlock()
	if final {
		l.close()
	}
	l.conn = nil
}

// receive handles the messages of a connection, and reports whether the peer has ended the lifeline for good.
func (s *Set) receive(l *line, in *json.Decoder) (final bool) {
	var hello message
	if in.Decode(&hello) != nil || hello.Hello != l.peer.MAC {
		return false
	}
	s.mu.Lock()
	l.target = l.peer.Host
	s.mu.Unlock()
	for {
		var m message
		if err := in.Decode(&m); err != nil {
			if errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET) {
				s.noteLoss(l.peer.MAC)
			}
			return false
		}
		if s.noteLoss(m.Lost); m.Bye || m.Lost == l.peer.MAC {
			return true
		}
	}
}

// send reports whether the message is on its way. Precondition: Set.mu is held.
func (l *line) send(m message) bool {
	return l.conn != nil && l.conn.SetWriteDeadline(time.Now().Add(time.Second)) == nil && json.NewEncoder(l.conn).Encode(m) == nil
}

// close ends the lifeline for good. l may be nil. Precondition: Set.mu is held.
func (l *line) close() {
	if l == nil {
		return
	}
	if l.send(message{Bye: true}); l.conn != nil {
		_ = l.conn.Close() // the kernel delivers the rest
	}
	l.conn, l.closed = nil, true
	l.cancel()
}
