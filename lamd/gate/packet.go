package gate

import (
	"encoding/binary"
	"net/netip"
	"slices"
)

// packet is an IPv4 packet with the start of its TCP or UDP header.
type packet []byte

// Offsets and sizes in bytes (RFC 791, 9293, 768, 792).
const (
	ipHeader  = 20 // without options, as all packets that are made here
	tcpHeader = 20
	udpHeader = 8

	totalLength = 2
	protocol    = 9
	ipChecksum  = 10
	source      = 12
	destination = 16
)

// Flags of byte 13 of a TCP header.
const (
	flagFIN = 0x01
	flagSYN = 0x02
	flagRST = 0x04
	flagACK = 0x10
)

// parse returns b as a packet, or nil if it is not a complete TCP or UDP packet: the kernel
// does not fragment for a link that takes every packet in one piece.
func parse(b []byte) packet {
	if len(b) < ipHeader || b[0]>>4 != 4 || int(binary.BigEndian.Uint16(b[totalLength:])) != len(b) {
		return nil
	}
	least := int(b[0]&15) * 4
	switch b[protocol] {
	case protoTCP:
		least += tcpHeader
	case protoUDP:
		least += udpHeader
	default:
		return nil
	}
	if len(b) < least {
		return nil
	}
	return b
}

func (p packet) transport() []byte { return p[int(p[0]&15)*4:] }

func (p packet) from() netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte(p[source:])), binary.BigEndian.Uint16(p.transport()))
}

func (p packet) to() netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte(p[destination:])), binary.BigEndian.Uint16(p.transport()[2:]))
}

func (p packet) flags() byte { return p.transport()[13] }

// turn sends a TCP packet back to where it came from, with other ports. No checksum
// depends on the order of the addresses.
func (p packet) turn(from, to uint16) {
	for i := range 4 {
		p[source+i], p[destination+i] = p[destination+i], p[source+i]
	}
	t := p.transport()
	sum := uint32(^binary.BigEndian.Uint16(t[16:])) // RFC 1624
	for i, port := range []uint16{from, to} {
		sum += uint32(^binary.BigEndian.Uint16(t[2*i:])) + uint32(port)
		binary.BigEndian.PutUint16(t[2*i:], port)
	}
	binary.BigEndian.PutUint16(t[16:], ^fold(sum))
}

// reset is what a host answers to a TCP packet that belongs to no connection (RFC 9293,
// 3.10.7.1); nil if it answers nothing.
func (p packet) reset() packet {
	t := p.transport()
	if p.flags()&flagRST != 0 {
		return nil
	}
	r := make([]byte, tcpHeader)
	r[12] = tcpHeader / 4 << 4
	if p.flags()&flagACK != 0 {
		copy(r[4:8], t[8:12])
		r[13] = flagRST
	} else {
		length := uint32(len(t)) - uint32(t[12]>>4)*4
		for _, f := range []byte{flagSYN, flagFIN} {
			if p.flags()&f != 0 {
				length++
			}
		}
		binary.BigEndian.PutUint32(r[8:], binary.BigEndian.Uint32(t[4:])+length)
		r[13] = flagRST | flagACK
	}
	return build(protoTCP, p.to(), p.from(), r)
}

// unreachable tells the sender of a packet why it did not arrive, by a code of RFC 792.
func (p packet) unreachable(code byte) packet {
	const quoted = 8 // bytes after the IP header
	b := make([]byte, 8, 8+len(p))
	b[0], b[1] = icmpUnreachable, code
	b = append(b, p[:int(p[0]&15)*4+quoted]...)
	binary.BigEndian.PutUint16(b[2:], ^fold(sum(0, b)))
	return build(protoICMP, p.to(), p.from(), b)
}

// Protocol numbers, and ICMP codes for an undelivered packet. Among the codes that Linux maps to
// ENETUNREACH and EHOSTUNREACH, these are the ones that it also reports to a UDP socket.
const (
	protoICMP = 1
	protoTCP  = 6
	protoUDP  = 17

	icmpUnreachable = 3
	noPort          = 3
	noNetwork       = 6
	noHost          = 13
)

// datagram is a UDP packet.
func datagram(from, to netip.AddrPort, data []byte) packet {
	return build(protoUDP, from, to, slices.Concat(make([]byte, udpHeader), data))
}

// build makes a packet around a body, in which ports, lengths and checksums of TCP and UDP
// are missing.
func build(proto byte, from, to netip.AddrPort, body []byte) packet {
	p := make([]byte, ipHeader, ipHeader+len(body))
	p[0], p[8], p[protocol] = 4<<4|ipHeader/4, 64, proto
	binary.BigEndian.PutUint16(p[totalLength:], uint16(ipHeader+len(body))) //nolint:gosec // no longer than what the kernel gave us
	copy(p[source:], from.Addr().AsSlice())
	copy(p[destination:], to.Addr().AsSlice())
	binary.BigEndian.PutUint16(p[ipChecksum:], ^fold(sum(0, p)))
	if proto != protoICMP {
		binary.BigEndian.PutUint16(body, from.Port())
		binary.BigEndian.PutUint16(body[2:], to.Port())
		at := 16
		if proto == protoUDP {
			at = 6
			binary.BigEndian.PutUint16(body[4:], uint16(len(body))) //nolint:gosec // likewise
		}
		pseudo := sum(uint32(proto)+uint32(len(body)), p[source:]) //nolint:gosec // likewise
		c := ^fold(sum(pseudo, body))
		if c == 0 {
			c = 0xffff // for UDP, 0 is no checksum; for TCP it is the same
		}
		binary.BigEndian.PutUint16(body[at:], c)
	}
	return append(p, body...)
}

// sum adds 16-bit words; fold turns the sum into the internet checksum, before its
// complement (RFC 1071).
func sum(s uint32, b []byte) uint32 {
	for ; len(b) > 1; b = b[2:] {
		s += uint32(binary.BigEndian.Uint16(b))
	}
	if len(b) == 1 {
		s += uint32(b[0]) << 8
	}
	return s
}

func fold(s uint32) uint16 {
	for s > 0xffff {
		s = s>>16 + s&0xffff
	}
	return uint16(s)
}
