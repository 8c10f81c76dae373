package socket

import "github.com/lampause/lampause/process/socket/datagram"

// Datagrams returns the relay of the pod's UDP sockets.
func (h *Hosted) Datagrams() *datagram.Relay { return h.udp }

// Datagrams returns nil for a tree. s may be nil.
func (s *Streams) Datagrams() *datagram.Relay {
	if s == nil || s.hosted == nil {
		return nil
	}
	return s.hosted.udp
}

// Datagrams is that of the Streams. r may be nil.
func (r *Restored) Datagrams() *datagram.Relay {
	if r == nil {
		return nil
	}
	return r.streams.Datagrams()
}
