package datagram

import (
	"encoding/hex"
	"fmt"
	"maps"
	"net/netip"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/process/socket/sockopt"
)

// Describe turns the description of a socket as the kernel has it into that which the program knows. r may be nil.
func (r *Relay) Describe(fd int, u *image.UDPEnd) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	nameInterface(u.Options, r.names.Self)
	s := r.find(fd)
	if s == nil {
		return
	}
	if u.Local = s.local.String(); u.Remote != "" {
		u.Remote = s.remote.String()
	}
	for i, d := range u.Queue {
		if alias, err := netip.ParseAddrPort(d.From); err == nil && r.peers[alias].IsValid() {
			u.Queue[i].From = r.peers[alias].String()
		}
	}
	if s.v6only {
		u.Options[sockopt.V6Only] = 1
	}
	if u.Settings[sockopt.Filter] == hex.EncodeToString(r.filter()) {
		delete(u.Settings, sockopt.Filter)
	}
}

// Restore gives a new socket the addresses and unread datagrams of want, and returns the options that it is really to have.
// remote may be invalid. The socket that it replaces may still be open.
//
// Precondition: the socket has the options that precede bind(2), and room for the datagrams.
// Expected errors: image.ErrCorrupt; kernel errors.
func (r *Relay) Restore(fd int, want *image.UDPEnd, local, remote netip.AddrPort) (o image.SocketOptions, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.newSocket(fd, local)
	s.reuseAddr = want.Options[sockopt.ReuseAddr] != 0
	if err := r.adopt(fd, s); err != nil {
		return o, err
	}
	for _, d := range want.Queue {
		from, err := netip.ParseAddrPort(d.From)
		if err != nil {
			return o, fmt.Errorf("%w: %w", image.ErrCorrupt, err)
		}
		if err := r.deliver(s.real, Datagram{From: from, Data: d.Data}); err != nil {
			return o, fmt.Errorf("put back a datagram from %v: %w", from, err)
		}
	}
	o = image.SocketOptions{Options: maps.Clone(want.Options), Settings: map[string]string{sockopt.Filter: hex.EncodeToString(r.filter())}}
	maps.Copy(o.Settings, want.Settings)
	delete(o.Options, sockopt.V6Only)
	if remote.IsValid() {
		_ = r.checkRoute(remote)    // without a route its datagrams are lost
		s.reach = scope{true, true} // until it names an address again
		err = r.connect(fd, s, remote)
	}
	return o, err
}
