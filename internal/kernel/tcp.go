package kernel

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// TCPInfo is the part of struct tcp_info that streams need.
type TCPInfo struct {
	State     uint8  // TCP_ESTABLISHED, ... of linux/tcp_states.h
	Options   uint8  // TCPI_OPT_*
	SndWScale uint8  // valid with TCPI_OPT_WSCALE
	RcvWScale uint8  //
	Backoff   uint8  // how often the timer for retransmissions or window probes has doubled
	Unacked   uint32 // segments not acknowledged; listeners: length of the accept queue
	Sacked    uint32 // listeners: the backlog
	NotSent   uint32 // bytes never sent
	Acked     uint64 // bytes that the peer has acknowledged; SYN and FIN may count as one each
	Received  uint64 // bytes that came in order; a FIN counts as one
}

// TCPInfo returns the state of a TCP socket.
//
// Source: tcp(7), TCP_INFO; offsets of linux/tcp.h.
func (s *Sys) TCPInfo(fd int) (TCPInfo, error) {
	var b [256]byte
	err := s.do("getsockopt TCP_INFO", 0, func() error {
		return getsockoptBytes(fd, unix.IPPROTO_TCP, unix.TCP_INFO, b[:])
	})
	return TCPInfo{
		State:     b[0],
		Backoff:   b[4],
		Options:   b[5],
		SndWScale: b[6] & 15,
		RcvWScale: b[6] >> 4,
		Unacked:   binary.NativeEndian.Uint32(b[24:]),
		Sacked:    binary.NativeEndian.Uint32(b[28:]),
		NotSent:   binary.NativeEndian.Uint32(b[144:]),
		Acked:     binary.NativeEndian.Uint64(b[120:]),
		Received:  binary.NativeEndian.Uint64(b[128:]),
	}, err
}
