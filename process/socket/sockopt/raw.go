package sockopt

import (
	"encoding/hex"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
)

// rawOptions are the options that only raw and packet sockets have. Source: raw(7), packet(7), RFC 3542.
func rawOptions() []option {
	packet := func(name string, opt int) option {
		return option{name: "packet_" + name, level: unix.SOL_PACKET, opt: opt, on: Packet}
	}
	return []option{
		{name: "hdrincl", level: unix.IPPROTO_IP, opt: unix.IP_HDRINCL, on: Raw},
		{name: "nodefrag", level: unix.IPPROTO_IP, opt: unix.IP_NODEFRAG, on: Raw},
		{name: "retopts", level: unix.IPPROTO_IP, opt: unix.IP_RETOPTS, on: Raw},
		{name: "router_alert", level: unix.IPPROTO_IP, opt: unix.IP_ROUTER_ALERT, on: Raw},
		{name: "v6_hdrincl", level: unix.IPPROTO_IPV6, opt: unix.IPV6_HDRINCL, on: Raw, v6: true},
		{name: "v6_checksum", level: unix.SOL_RAW, opt: unix.IPV6_CHECKSUM, on: Raw, v6: true},
		{name: "v6_freebind", level: unix.IPPROTO_IPV6, opt: unix.IPV6_FREEBIND, on: Raw, v6: true}, // elsewhere IP_FREEBIND is the same
		{name: "v6_transparent", level: unix.IPPROTO_IPV6, opt: unix.IPV6_TRANSPARENT, on: Raw, v6: true},
		{name: "v6_recvhopopts", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RECVHOPOPTS, on: Raw, v6: true},
		{name: "v6_recvdstopts", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RECVDSTOPTS, on: Raw, v6: true},
		{name: "v6_recvrthdr", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RECVRTHDR, on: Raw, v6: true},
		packet("auxdata", unix.PACKET_AUXDATA),
		packet("origdev", unix.PACKET_ORIGDEV),
		packet("version", unix.PACKET_VERSION),
		packet("reserve", unix.PACKET_RESERVE),
		packet("loss", unix.PACKET_LOSS),
		packet("copy_thresh", unix.PACKET_COPY_THRESH),
		packet("vnet_hdr", unix.PACKET_VNET_HDR),
		packet("vnet_hdr_sz", unix.PACKET_VNET_HDR_SZ),
		packet("timestamp", unix.PACKET_TIMESTAMP),
		packet("tx_has_off", unix.PACKET_TX_HAS_OFF),
		packet("qdisc_bypass", unix.PACKET_QDISC_BYPASS),
		packet("ignore_outgoing", unix.PACKET_IGNORE_OUTGOING),
	}
}

// byteOptions returns the options of raw sockets whose values are bytes, with their maximum lengths.
// They are stored as settings, in hexadecimal.
func (s Socket) byteOptions() map[option]int {
	const icmpFilter, header = 1, 2048
	switch {
	case s.Kind != Raw:
		return nil
	case s.Family == unix.AF_INET:
		return map[option]int{
			{name: "icmp_filter", level: unix.SOL_RAW, opt: icmpFilter}:        4,
			{name: "ip_options", level: unix.IPPROTO_IP, opt: unix.IP_OPTIONS}: 40,
		}
	}
	return map[option]int{
		{name: "v6_icmp_filter", level: unix.IPPROTO_ICMPV6, opt: icmpFilter}:            32,
		{name: "v6_hopopts", level: unix.IPPROTO_IPV6, opt: unix.IPV6_HOPOPTS}:           header,
		{name: "v6_dstopts", level: unix.IPPROTO_IPV6, opt: unix.IPV6_DSTOPTS}:           header,
		{name: "v6_rthdr", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RTHDR}:               header,
		{name: "v6_rthdrdstopts", level: unix.IPPROTO_IPV6, opt: unix.IPV6_RTHDRDSTOPTS}: header,
	}
}

func (s Socket) readBytes(to map[string]string) error {
	for o, limit := range s.byteOptions() {
		b, err := s.Sys.SockBytes(s.FD, o.level, o.opt, limit)
		if err != nil && !Unknown(err) {
			return fmt.Errorf("option %s: %w", o.name, err)
		}
		to[o.name] = hex.EncodeToString(b)
	}
	return nil
}

// writeBytes is for new sockets: it clears no option.
func (s Socket) writeBytes(want map[string]string) error {
	for o := range s.byteOptions() {
		b, err := hex.DecodeString(want[o.name])
		if err != nil {
			return fmt.Errorf("%w: option %s: %w", image.ErrCorrupt, o.name, err)
		}
		if len(b) == 0 {
			continue
		}
		if err := s.Sys.SetSockString(s.FD, o.level, o.opt, string(b)); err != nil {
			return fmt.Errorf("option %s: %w", o.name, err)
		}
	}
	return nil
}

// onlyIPv6 reports whether the socket lacks the IPv4 options that other IPv6 sockets have.
func (s Socket) onlyIPv6() bool { return s.Kind == Raw && s.Family == unix.AF_INET6 }
