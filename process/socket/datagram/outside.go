package datagram

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

// flow is an address of the job, and that of a server outside.
type flow struct{ from, to netip.AddrPort }

// server is the host's socket for a flow. It is connected, so only that server can reply.
type server struct {
	flow
	conn *net.UDPConn
	used time.Time
}

// serversMost bounds the flows; the one that has been idle longest makes room.
const serversMost = 256

func (r *Relay) sendOutside(d Datagram) {
	s := r.servers[flow{d.From, d.To}]
	if s == nil {
		if len(r.servers) >= serversMost {
			r.closeServer(slices.MinFunc(slices.Collect(maps.Values(r.servers)), func(a, b *server) int { return a.used.Compare(b.used) }))
		}
		conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(d.To))
		if err != nil {
			return
		}
		s = &server{flow: flow{d.From, d.To}, conn: conn}
		r.servers[s.flow] = s
		go r.readReplies(s) // ends with conn
	}
	s.used = time.Now()
	_ = s.conn.SetWriteDeadline(s.used.Add(100 * time.Millisecond)) // else Write fails
	_, _ = s.conn.Write(d.Data)                                     // any network may lose it
}

func (r *Relay) closeServer(s *server) {
	if _ = s.conn.Close(); r.servers[s.flow] == s { // it may be closed already
		delete(r.servers, s.flow)
	}
}

func (r *Relay) readReplies(s *server) {
	buffer := make([]byte, Longest)
	for open := true; open; {
		n, err := s.conn.Read(buffer)
		r.mu.Lock()
		if open = err == nil && !r.isServed(s.to); open {
			s.used = time.Now()
			r.route(Datagram{From: s.to, To: s.from, Data: buffer[:n]})
		} else {
			r.closeServer(s)
		}
		r.mu.Unlock()
	}
}
