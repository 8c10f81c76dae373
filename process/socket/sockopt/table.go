package sockopt

import (
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// Kind is a set of kinds of sockets: those that an option applies to, or one.
type Kind uint8

// Kinds of sockets.
const (
	Conn        Kind = 1 << iota // TCP connections
	Listen                       // TCP listeners
	Unconnected                  // TCP sockets that may yet become either; also has the options of Conn
	UDP
	Unix
	Netlink
	Raw    // also has the options of UDP sockets, except those of the UDP level
	Packet // has the SOL_SOCKET options among those

	tcp     = Conn | Listen
	passive = Listen | Unconnected // a program sets such options before listen(2)
	inet    = tcp | UDP
	all     = inet | Unix | Netlink
)

// option is an option with a number as its value.
type option struct {
	name  string // key of image.SocketOptions: never changes
	level int
	opt   int
	on    Kind
	v6    bool // IPv6 sockets only
	// late options change what is sent or received: they are set when the queues are full again. Until
	// then they have their defaults.
	late  bool
	plain int // default value of a late option
	// byteWide values are signed bytes that the kernel returns without their sign.
	byteWide bool
}

// V6Only is the key of IPV6_V6ONLY.
const V6Only = "v6only"

// Keys of options that callers look at. They are read here and set by their own code,
// as bind(2) and the size of queues depend on them.
const (
	ReuseAddr = "reuseaddr"
	SndBuf    = "sndbuf"   // as getsockopt reports it: twice what was asked for
	RcvBuf    = "rcvbuf"   // likewise
	BufLock   = "buf_lock" // SOCK_SNDBUF_LOCK 1, SOCK_RCVBUF_LOCK 2: set by the program, not tuned
	Cork      = "cork"
)

const maxSeg = "user_maxseg" // TCP_MAXSEG of listeners

// options lists the options in the order in which they are set: IP_TOS changes
// SO_PRIORITY, and SO_TIMESTAMPING the variant with 64-bit times.
// Source: socket(7), ip(7), ipv6(7), tcp(7), udp(7), unix(7), netlink(7), include/uapi/linux.
var options = sync.OnceValue(func() []option {
	return slices.Concat(socketOptions(), ipOptions(), ipv6Options(), transportOptions(), netlinkOptions(), rawOptions())
})

func socketOptions() []option {
	const passRights, rcvMark, txRehash, passPIDFD = 83, 75, 74, 76
	return []option{
		{name: "reuseport", level: unix.SOL_SOCKET, opt: unix.SO_REUSEPORT, on: inet},
		{name: "keepalive", level: unix.SOL_SOCKET, opt: unix.SO_KEEPALIVE, on: tcp},
		{name: "oobinline", level: unix.SOL_SOCKET, opt: unix.SO_OOBINLINE, on: all},
		{name: "dontroute", level: unix.SOL_SOCKET, opt: unix.SO_DONTROUTE, on: inet},
		{name: "broadcast", level: unix.SOL_SOCKET, opt: unix.SO_BROADCAST, on: UDP},
		{name: "rcvlowat", level: unix.SOL_SOCKET, opt: unix.SO_RCVLOWAT, on: all},
		{name: "busy_poll", level: unix.SOL_SOCKET, opt: unix.SO_BUSY_POLL, on: inet},
		{name: "prefer_busy_poll", level: unix.SOL_SOCKET, opt: unix.SO_PREFER_BUSY_POLL, on: inet},
		{name: "busy_poll_budget", level: unix.SOL_SOCKET, opt: unix.SO_BUSY_POLL_BUDGET, on: inet},
		{name: "mark", level: unix.SOL_SOCKET, opt: unix.SO_MARK, on: inet},
		{name: "rcvmark", level: unix.SOL_SOCKET, opt: rcvMark, on: UDP},
		{name: "incoming_cpu", level: unix.SOL_SOCKET, opt: unix.SO_INCOMING_CPU, on: passive}, // elsewhere the kernel changes it
		{name: "zerocopy", level: unix.SOL_SOCKET, opt: unix.SO_ZEROCOPY, on: inet},
		{name: "rxq_ovfl", level: unix.SOL_SOCKET, opt: unix.SO_RXQ_OVFL, on: UDP},
		{name: "no_check", level: unix.SOL_SOCKET, opt: unix.SO_NO_CHECK, on: all},
		{name: "select_err_queue", level: unix.SOL_SOCKET, opt: unix.SO_SELECT_ERR_QUEUE, on: UDP},
		{name: "passcred", level: unix.SOL_SOCKET, opt: unix.SO_PASSCRED, on: Unix | Netlink},
		{name: "passsec", level: unix.SOL_SOCKET, opt: unix.SO_PASSSEC, on: Unix},
		{name: "passpidfd", level: unix.SOL_SOCKET, opt: passPIDFD, on: Unix},
		{name: "passrights", level: unix.SOL_SOCKET, opt: passRights, on: Unix, late: true, plain: 1},
		{name: "timestamp", level: unix.SOL_SOCKET, opt: unix.SO_TIMESTAMP, on: all},
		{name: "timestampns", level: unix.SOL_SOCKET, opt: unix.SO_TIMESTAMPNS, on: all},
		{name: "timestamping_new", level: unix.SOL_SOCKET, opt: unix.SO_TIMESTAMPING_NEW, on: inet, late: true},
		{name: "timestamping", level: unix.SOL_SOCKET, opt: unix.SO_TIMESTAMPING, on: inet, late: true},
		{name: "txrehash", level: unix.SOL_SOCKET, opt: txRehash, on: tcp, byteWide: true},
		{name: "max_pacing_rate", level: unix.SOL_SOCKET, opt: unix.SO_MAX_PACING_RATE, on: inet, late: true, plain: -1},
	}
}

func ipOptions() []option {
	return []option{
		{name: "tos", level: unix.IPPROTO_IP, opt: unix.IP_TOS, on: inet},
		{name: "ttl", level: unix.IPPROTO_IP, opt: unix.IP_TTL, on: inet},
		{name: "priority", level: unix.SOL_SOCKET, opt: unix.SO_PRIORITY, on: all},
		{name: "mtu_discover", level: unix.IPPROTO_IP, opt: unix.IP_MTU_DISCOVER, on: inet},
		{name: "freebind", level: unix.IPPROTO_IP, opt: unix.IP_FREEBIND, on: inet},
		{name: "transparent", level: unix.IPPROTO_IP, opt: unix.IP_TRANSPARENT, on: inet},
		{name: "bind_no_port", level: unix.IPPROTO_IP, opt: unix.IP_BIND_ADDRESS_NO_PORT, on: tcp},
		{name: "port_range", level: unix.IPPROTO_IP, opt: unix.IP_LOCAL_PORT_RANGE, on: inet},
		{name: "pktinfo", level: unix.IPPROTO_IP, opt: unix.IP_PKTINFO, on: UDP},
		{name: "recvtos", level: unix.IPPROTO_IP, opt: unix.IP_RECVTOS, on: UDP},
		{name: "recvttl", level: unix.IPPROTO_IP, opt: unix.IP_RECVTTL, on: UDP},
		{name: "recvopts", level: unix.IPPROTO_IP, opt: unix.IP_RECVOPTS, on: UDP},
		{name: "recvorigdstaddr", level: unix.IPPROTO_IP, opt: unix.IP_RECVORIGDSTADDR, on: UDP},
		{name: "recvfragsize", level: unix.IPPROTO_IP, opt: unix.IP_RECVFRAGSIZE, on: UDP},
		{name: "recverr", level: unix.IPPROTO_IP, opt: unix.IP_RECVERR, on: inet},
		{name: "minttl", level: unix.IPPROTO_IP, opt: unix.IP_MINTTL, on: tcp, late: true},
		{name: "multicast_if", level: unix.IPPROTO_IP, opt: unix.IP_MULTICAST_IF, on: UDP}, // struct in_addr
		{name: "multicast_ttl", level: unix.IPPROTO_IP, opt: unix.IP_MULTICAST_TTL, on: UDP},
		{name: "multicast_loop", level: unix.IPPROTO_IP, opt: unix.IP_MULTICAST_LOOP, on: UDP},
		{name: "multicast_all", level: unix.IPPROTO_IP, opt: unix.IP_MULTICAST_ALL, on: UDP},
	}
}

func ipv6Options() []option {
	return []option{
		{name: V6Only, level: unix.IPPROTO_IPV6, opt: unix.IPV6_V6ONLY, on: passive | UDP, v6: true}, // bind changes that of a connection
		{name: "v6_tclass", level: unix.IPPROTO_IPV6, opt: unix.IPV6_TCLASS, on: inet, v6: true},
		{name: "v6_hops", level: unix.IPPROTO_IPV6, opt: unix.IPV6_UNICAST_HOPS, on: inet, v6: true},
		{name: "v6_mtu_discover", level: unix.IPPROTO_IPV6, opt: unix.IPV6_MTU_DISCOVER, on: inet, v6: true},
		{name: "v6_dontfrag", level: unix.IPPROTO_IPV6, opt: unix.IPV6_DONTFRAG, on: inet, v6: true},
		{name: "v6_autoflowlabel", level: unix.IPPROTO_IPV6, opt: unix.IPV6_AUTOFLOWLABEL, on: inet, v6: true},
		{name: "v6_pktinfo", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RECVPKTINFO, on: UDP, v6: true},
		{name: "v6_recvhops", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RECVHOPLIMIT, on: UDP, v6: true},
		{name: "v6_recvtclass", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RECVTCLASS, on: UDP, v6: true},
		{name: "v6_recvorigdstaddr", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RECVORIGDSTADDR, on: UDP, v6: true},
		{name: "v6_recverr", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RECVERR, on: inet, v6: true},
		{name: "v6_minhops", level: unix.IPPROTO_IPV6, opt: unix.IPV6_MINHOPCOUNT, on: tcp, v6: true, late: true},
		{name: "v6_multicast_hops", level: unix.IPPROTO_IPV6, opt: unix.IPV6_MULTICAST_HOPS, on: UDP, v6: true},
		{name: "v6_multicast_loop", level: unix.IPPROTO_IPV6, opt: unix.IPV6_MULTICAST_LOOP, on: UDP, v6: true},
		{name: "v6_multicast_all", level: unix.IPPROTO_IPV6, opt: unix.IPV6_MULTICAST_ALL, on: UDP, v6: true},
	}
}

func transportOptions() []option {
	return []option{
		{name: "nodelay", level: unix.IPPROTO_TCP, opt: unix.TCP_NODELAY, on: tcp},
		{name: "keepidle", level: unix.IPPROTO_TCP, opt: unix.TCP_KEEPIDLE, on: tcp},
		{name: "keepintvl", level: unix.IPPROTO_TCP, opt: unix.TCP_KEEPINTVL, on: tcp},
		{name: "keepcnt", level: unix.IPPROTO_TCP, opt: unix.TCP_KEEPCNT, on: tcp},
		{name: "syncnt", level: unix.IPPROTO_TCP, opt: unix.TCP_SYNCNT, on: tcp},
		{name: "linger2", level: unix.IPPROTO_TCP, opt: unix.TCP_LINGER2, on: tcp},
		{name: "user_timeout", level: unix.IPPROTO_TCP, opt: unix.TCP_USER_TIMEOUT, on: tcp},
		{name: "notsent_lowat", level: unix.IPPROTO_TCP, opt: unix.TCP_NOTSENT_LOWAT, on: tcp},
		{name: "thin_timeouts", level: unix.IPPROTO_TCP, opt: unix.TCP_THIN_LINEAR_TIMEOUTS, on: tcp},
		{name: "inq", level: unix.IPPROTO_TCP, opt: unix.TCP_INQ, on: Conn},
		{name: "tx_delay", level: unix.IPPROTO_TCP, opt: unix.TCP_TX_DELAY, on: Conn, late: true},
		{name: "quickack", level: unix.IPPROTO_TCP, opt: unix.TCP_QUICKACK, on: Conn},
		{name: "defer_accept", level: unix.IPPROTO_TCP, opt: unix.TCP_DEFER_ACCEPT, on: passive},
		{name: "save_syn", level: unix.IPPROTO_TCP, opt: unix.TCP_SAVE_SYN, on: passive},
		{name: "fastopen_qlen", level: unix.IPPROTO_TCP, opt: unix.TCP_FASTOPEN, on: passive, late: true},
		{name: "fastopen_no_cookie", level: unix.IPPROTO_TCP, opt: unix.TCP_FASTOPEN_NO_COOKIE, on: passive},

		{name: "udp_no_check6_tx", level: unix.IPPROTO_UDP, opt: unix.UDP_NO_CHECK6_TX, on: UDP, v6: true},
		{name: "udp_no_check6_rx", level: unix.IPPROTO_UDP, opt: unix.UDP_NO_CHECK6_RX, on: UDP, v6: true},
		{name: "udp_gro", level: unix.IPPROTO_UDP, opt: unix.UDP_GRO, on: UDP, late: true},
		{name: "udp_segment", level: unix.IPPROTO_UDP, opt: unix.UDP_SEGMENT, on: UDP, late: true},
		{name: "udp_cork", level: unix.IPPROTO_UDP, opt: unix.UDP_CORK, on: UDP, late: true},
	}
}

func netlinkOptions() []option {
	return []option{
		{name: "nl_pktinfo", level: unix.SOL_NETLINK, opt: unix.NETLINK_PKTINFO, on: Netlink},
		{name: "nl_broadcast_error", level: unix.SOL_NETLINK, opt: unix.NETLINK_BROADCAST_ERROR, on: Netlink},
		{name: "nl_no_enobufs", level: unix.SOL_NETLINK, opt: unix.NETLINK_NO_ENOBUFS, on: Netlink},
		{name: "nl_listen_all_nsid", level: unix.SOL_NETLINK, opt: unix.NETLINK_LISTEN_ALL_NSID, on: Netlink},
		{name: "nl_cap_ack", level: unix.SOL_NETLINK, opt: unix.NETLINK_CAP_ACK, on: Netlink},
		{name: "nl_ext_ack", level: unix.SOL_NETLINK, opt: unix.NETLINK_EXT_ACK, on: Netlink},
		{name: "nl_strict_check", level: unix.SOL_NETLINK, opt: unix.NETLINK_GET_STRICT_CHK, on: Netlink},
	}
}

// others are read here and set by the callers.
var others = sync.OnceValue(func() []option {
	return []option{
		{name: ReuseAddr, level: unix.SOL_SOCKET, opt: unix.SO_REUSEADDR, on: all},
		{name: SndBuf, level: unix.SOL_SOCKET, opt: unix.SO_SNDBUF, on: all},
		{name: RcvBuf, level: unix.SOL_SOCKET, opt: unix.SO_RCVBUF, on: all},
		{name: BufLock, level: unix.SOL_SOCKET, opt: unix.SO_BUF_LOCK, on: tcp},
		{name: Cork, level: unix.IPPROTO_TCP, opt: unix.TCP_CORK, on: Conn},
		{name: maxSeg, level: unix.IPPROTO_TCP, opt: unix.TCP_MAXSEG, on: Listen},
	}
})

func (o *option) applies(kind Kind, family int) bool {
	if kind == Raw && o.level != unix.IPPROTO_UDP || kind == Packet && o.level == unix.SOL_SOCKET {
		kind |= UDP
	}
	if kind == Unconnected {
		kind |= Conn
	}
	return o.on&kind != 0 && (!o.v6 || family == unix.AF_INET6)
}
