package stream

import (
	"net/netip"

	"github.com/lampause/lampause/image"
)

// Socket returns our descriptor of the socket that has the given identity in the record.
//
// Deprecated: Use File. Where there are more sockets than descriptors, this fails for some.
func (r *Restored) Socket(cookie uint64) (fd int, ok bool) {
	fd = r.File(cookie).FD()
	return fd, fd >= 0
}

// Connect is Dial.
//
// Deprecated: Use Dial. The kernel sizes the buffers.
func (h *Hosted) Connect(fd int, to, at netip.AddrPort, _, guarded bool) error {
	return h.Dial(fd, to, at, guarded)
}

// Deep reports whether this host permits connections with large buffers.
//
// Deprecated: Every host does.
func (*Hosted) Deep() bool { return true }

// NoteDatagrams checks that fd is a socket.
//
// Deprecated: Datagrams knows which sockets send to other pods.
func (h *Hosted) NoteDatagrams(fd int) error {
	_, err := h.sys.SockCookie(fd)
	return err
}

// AdmitUDP returns why the network keeps a UDP socket out of a checkpoint, or "".
//
// Deprecated: No network does.
func (*Streams) AdmitUDP(int, *image.UDPEnd) (why string) { return "" }
