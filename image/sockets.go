package image

import "net/netip"

// UnixNamed is what a unix socket has beside the queue of a socketpair: names,
// a listener's queue, descriptors on their way. Names are those of sun_path: a
// path without the closing zero, or an abstract name, which begins with a zero.
type UnixNamed struct {
	Name    []byte `json:"name,omitempty"`    // empty: not bound
	NameDir string `json:"nameDir,omitempty"` // what a relative path is relative to
	Mode    uint32 `json:"mode,omitempty"`    // permissions of the file with the name
	Deleted bool   `json:"deleted,omitempty"` // there was no such file any more
	Aside   bool   `json:"aside,omitempty"`   // of a deleted one: another file has its path, or its directory is not known
	Gone    bool   `json:"gone,omitempty"`    // it had another end, which was closed
	Reset   bool   `json:"reset,omitempty"`   // with Gone: the next read fails with ECONNRESET
	Remote  []byte `json:"remote,omitempty"`  // name of the other end
	Listen  bool   `json:"listen,omitempty"`
	Backlog int    `json:"backlog,omitempty"`
	// Waiting are the descriptions of the sockets that wait to be accepted, in
	// order.
	Waiting []int `json:"waiting,omitempty"`
	// From are the names of the senders, one per message of Queue; empty
	// when no sender had a name. Datagrams only.
	From [][]byte `json:"from,omitempty"`
	// Passed are the descriptors that come with messages of Queue.
	Passed []Passed `json:"passed,omitempty"`
	SocketOptions
}

// SocketOptions are the options of a socket, by the names of process/socket/sockopt.
type SocketOptions struct {
	Options  map[string]int    `json:"options,omitempty"`
	Settings map[string]string `json:"settings,omitempty"` // those that are no numbers
}

// Passed are descriptors on their way through a unix socket (SCM_RIGHTS).
type Passed struct {
	Message int   `json:"message"` // index into the queue
	Descs   []int `json:"descs"`   // descriptions, in order
}

// UDPEnd is a UDP socket. Addresses are ip:port.
type UDPEnd struct {
	Family int        `json:"family"`           // AF_INET, AF_INET6
	Local  string     `json:"local,omitempty"`  // empty: not bound
	Remote string     `json:"remote,omitempty"` // empty: not connected
	Away   bool       `json:"away,omitempty"`   // the host did not have Local
	Queue  []Datagram `json:"queue,omitempty"`  // unread
	ShutR  bool       `json:"shut_r,omitempty"`
	ShutW  bool       `json:"shut_w,omitempty"`
	SocketOptions
}

// Datagram is a message that was received and not read.
type Datagram struct {
	From string `json:"from"` // ip:port
	Data []byte `json:"data"`
}

// NetlinkEnd is a netlink socket that has nothing to read. Source: netlink(7).
type NetlinkEnd struct {
	Type       int    `json:"type"`     // SOCK_RAW, SOCK_DGRAM
	Protocol   int    `json:"protocol"` // NETLINK_*
	Port       uint32 `json:"port"`     // 0: not bound
	Groups     []int  `json:"groups,omitempty"`
	PeerPort   uint32 `json:"peer_port,omitempty"`   // 0: the kernel
	PeerGroups uint32 `json:"peer_groups,omitempty"` // nl_groups of connect(2)
	SocketOptions
}

// RawEnd is a raw or packet socket that has nothing to read. Source: raw(7), packet(7).
type RawEnd struct {
	Family   int `json:"family"`   // AF_INET, AF_INET6, AF_PACKET
	Type     int `json:"type"`     // SOCK_RAW; of packet sockets also SOCK_DGRAM, SOCK_PACKET
	Protocol int `json:"protocol"` // IPPROTO_*, ETH_P_*, in the order of the host

	Local  netip.Addr     `json:"local,omitzero"`   // of raw sockets
	Remote netip.AddrPort `json:"remote,omitzero"`  // likewise; the port is as connect(2) got it
	Device string         `json:"device,omitempty"` // of packet sockets; empty: all
	Groups []PacketGroup  `json:"groups,omitempty"` // likewise
	SocketOptions
}

// PacketGroup is one call of PACKET_ADD_MEMBERSHIP.
type PacketGroup struct {
	Device  string `json:"device"`
	Type    int    `json:"type"` // PACKET_MR_*
	Address []byte `json:"address,omitempty"`
}
