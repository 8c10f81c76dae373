package socket

import "github.com/lampause/lampause/process/socket/datagram"

// Datagrams returns the relay of the pod's UDP sockets.
func (h *Hosted) Datagrams() *datagram.Relay { return h.udp }

// Datagrams returns nil unless the pod is in the network of its host. s may be nil.
func (s *Streams) Datagrams() *datagram.Relay {
	if s == nil || s.promoted.onHost() == nil {
		return nil
	}
	return s.promoted.hosted.udp
}

// Datagrams is that of the Streams. r may be nil.
func (r *Restored) Datagrams() *datagram.Relay {
	if r == nil {
		return nil
	}
	return r.streams.Datagrams()
}
