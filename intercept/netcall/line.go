package netcall

import (
	"bytes"
	"encoding/gob"
	"errors"
	"io"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// message is one step of a call. With neither Request nor Reply, it is ready, commit or cancel.
type message struct {
	ID      uint64 // of the call; 0 in the first message of each side, which only carries gob's types
	Request *Request
	Reply   *Reply
	Cancel  bool
	HasFD   bool // the kernel drops a descriptor for which the receiver has no room
}

// maxMessage bounds an encoded message, in bytes.
const maxMessage = 128 << 10

// line is one end of the socket pair. One goroutine receives; any may send.
type line struct {
	packet   []byte
	received bytes.Reader
	in       *gob.Decoder

	mu      sync.Mutex // guards below; only the receiver changes fd
	fd      int
	encoded bytes.Buffer
	out     *gob.Encoder
}

func makePair() ([2]int, error) {
	return unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
}

// openLine takes ownership of fd.
func openLine(fd int) (*line, error) {
	l := &line{fd: fd, packet: make([]byte, maxMessage)}
	l.in, l.out = gob.NewDecoder(&l.received), gob.NewEncoder(&l.encoded)
	if err := l.send(&message{}, -1); err != nil {
		l.close()
		return nil, err
	}
	return l, nil
}

// interrupt makes receive return io.EOF.
func (l *line) interrupt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = unix.Shutdown(l.fd, unix.SHUT_RDWR) // else it is closed
}

func (l *line) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = unix.Close(l.fd) // messages are never buffered here
	l.fd = -1
}

// send sends a message with a copy of fd, unless that is negative.
func (l *line) send(m *message, fd int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.encoded.Reset()
	m.HasFD = fd >= 0
	if err := l.out.Encode(m); err != nil {
		return err
	}
	return sendPacket(l.fd, l.encoded.Bytes(), fd)
}

// receive waits for a message. The caller closes fd, which is -1 if none has come.
//
// Expected errors: io.EOF when the other end is closed.
func (l *line) receive() (m message, fd int, err error) {
	n, fd, err := receivePacket(l.fd, l.packet)
	if err == nil {
		l.received.Reset(l.packet[:n])
		err = l.in.Decode(&m)
	}
	return m, fd, err
}

func sendPacket(socket int, packet []byte, fd int) (err error) {
	var rights []byte
	if fd >= 0 {
		rights = unix.UnixRights(fd)
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Sendmsg(socket, packet, rights, nil, unix.MSG_NOSIGNAL)
	}
	return err
}

func receivePacket(socket int, packet []byte) (n, fd int, err error) {
	control, size := make([]byte, unix.CmsgSpace(4)), 0
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		n, size, _, _, err = unix.Recvmsg(socket, packet, control, unix.MSG_CMSG_CLOEXEC)
	}
	if err == nil && n == 0 {
		err = io.EOF
	}
	if err != nil {
		return 0, -1, err
	}
	if rights := kernel.ParseRights(control[:size]); len(rights) > 0 {
		return n, rights[0], nil
	}
	return n, -1, nil
}

func closeIfOpen(fd int) {
	if fd >= 0 {
		_ = unix.Close(fd) // a duplicate
	}
}
