package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/lamd/nodelink"
)

// The rules of the Shield, in the words of nftables' netlink protocol: one table
// with one chain at the output hook and one rule,
//
//	table ip NAME { chain out { type filter hook output priority 0;
//	    tcp flags & FLAGS != 0 ip protocol tcp oifname != "out0" drop } }
//
// or, where each end of a connection is decided on (queue.go),
//
//	tcp flags & (fin|rst) != 0 ip protocol tcp oifname "eth0" queue to 0
//
// Every segment of every rank passes this rule, so the test that rules out most segments comes
// first, although that byte holds flags only in TCP. Measured one-way latency of an 8-byte message
// between two pods: 4.49 us without rules, 4.63 us with two tables that each test the protocol
// first.
//
// Source: nft(8), linux/netfilter/nf_tables.h.

// Flags of byte 13 of a TCP header.
const (
	tcpFIN = 0x01
	tcpRST = 0x04
)

// dropFlags makes a table that drops outgoing TCP segments with one of the
// flags.
//
// Expected errors: unix.EEXIST never (an existing table is replaced); EPERM
// without CAP_NET_ADMIN over the network namespace; EPROTONOSUPPORT or EINVAL
// from a kernel without nftables.
func dropFlags(table string, flags byte) error {
	const nfDrop = 0 // NF_DROP
	drop := expr("immediate", number(unix.NFTA_IMMEDIATE_DREG, unix.NFT_REG_VERDICT),
		nested(unix.NFTA_IMMEDIATE_DATA, nested(unix.NFTA_DATA_VERDICT, number(unix.NFTA_VERDICT_CODE, nfDrop))))
	return putRule(table, flags, compare(unix.NFT_CMP_NEQ, linkName(nodelink.WayOut)...), drop)
}

// queueEnds makes a table that puts FIN and RST for other pods into the queue. It names
// the target of iptables, as iptables-nft does: some kernels have only that.
//
// Expected errors: as dropFlags; ENOENT from a kernel without nft_compat or xt_NFQUEUE.
func queueEnds(table string) error {
	info := make([]byte, 8) // struct xt_NFQ_info, aligned
	binary.NativeEndian.PutUint16(info, queueNumber)
	target := expr("target", text(unix.NFTA_TARGET_NAME, "NFQUEUE"), number(unix.NFTA_TARGET_REV, 0), attr(unix.NFTA_TARGET_INFO, info))
	return putRule(table, tcpFIN|tcpRST, compare(unix.NFT_CMP_EQ, linkName(nodelink.Name)...), target)
}

// linkName encodes a name as loadLink loads it.
func linkName(name string) []byte {
	b := make([]byte, unix.IFNAMSIZ)
	copy(b, name)
	return b
}

// putRule makes a table with one rule.
func putRule(table string, flags byte, link, action []byte) error {
	b := &nftBatch{}
	// Create, delete and create again: the table is then new whether or not it existed.
	b.table(unix.NFT_MSG_NEWTABLE, table)
	b.table(unix.NFT_MSG_DELTABLE, table)
	b.table(unix.NFT_MSG_NEWTABLE, table)
	b.chain(table)
	b.rule(table, flags, link, action)
	if err := b.run(); err != nil {
		return fmt.Errorf("nftables: table %s: %w", table, err)
	}
	return nil
}

// passAgain removes a table, if there is one.
func passAgain(table string) error {
	b := &nftBatch{}
	b.table(unix.NFT_MSG_NEWTABLE, table)
	b.table(unix.NFT_MSG_DELTABLE, table)
	if err := b.run(); err != nil {
		return fmt.Errorf("nftables: remove table %s: %w", table, err)
	}
	return nil
}

const nftChain = "out"

// nftBatch is a transaction.
type nftBatch struct {
	buf []byte
	n   uint32 // messages so far
}

// attr encodes an attribute; nested ones carry NLA_F_NESTED.
func attr(typ int, data ...[]byte) []byte {
	var body []byte
	for _, d := range data {
		body = append(body, d...)
	}
	b := binary.NativeEndian.AppendUint16(nil, uint16(4+len(body)))
	b = binary.NativeEndian.AppendUint16(b, uint16(typ))
	b = append(b, body...)
	for len(b)%4 != 0 {
		b = append(b, 0)
	}
	return b
}

func nested(typ int, data ...[]byte) []byte { return attr(typ|unix.NLA_F_NESTED, data...) }
func text(typ int, s string) []byte         { return attr(typ, append([]byte(s), 0)) }
func number(typ int, n uint32) []byte {
	return attr(typ, binary.BigEndian.AppendUint32(nil, n))
}

// add appends a message: netlink header, nfgenmsg, attributes.
func (b *nftBatch) add(typ uint16, flags uint16, family byte, resource uint16, attrs ...[]byte) {
	body := []byte{family, unix.NFNETLINK_V0}
	body = binary.BigEndian.AppendUint16(body, resource)
	for _, a := range attrs {
		body = append(body, a...)
	}
	b.n++
	b.buf = binary.NativeEndian.AppendUint32(b.buf, uint32(unix.SizeofNlMsghdr+len(body)))
	b.buf = binary.NativeEndian.AppendUint16(b.buf, typ)
	b.buf = binary.NativeEndian.AppendUint16(b.buf, flags|unix.NLM_F_REQUEST)
	b.buf = binary.NativeEndian.AppendUint32(b.buf, b.n)
	b.buf = binary.NativeEndian.AppendUint32(b.buf, 0)
	b.buf = append(b.buf, body...)
}

func (b *nftBatch) message(typ int, flags uint16, attrs ...[]byte) {
	if len(b.buf) == 0 {
		b.add(unix.NFNL_MSG_BATCH_BEGIN, 0, unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES)
	}
	b.add(uint16(unix.NFNL_SUBSYS_NFTABLES<<8|typ), flags|unix.NLM_F_ACK, unix.NFPROTO_IPV4, 0, attrs...)
}

func (b *nftBatch) table(typ int, name string) {
	flags := uint16(0)
	if typ == unix.NFT_MSG_NEWTABLE {
		flags = unix.NLM_F_CREATE
	}
	b.message(typ, flags, text(unix.NFTA_TABLE_NAME, name))
}

func (b *nftBatch) chain(table string) {
	const localOut = 3 // NF_INET_LOCAL_OUT
	b.message(unix.NFT_MSG_NEWCHAIN, unix.NLM_F_CREATE,
		text(unix.NFTA_CHAIN_TABLE, table), text(unix.NFTA_CHAIN_NAME, nftChain),
		nested(unix.NFTA_CHAIN_HOOK, number(unix.NFTA_HOOK_HOOKNUM, localOut), number(unix.NFTA_HOOK_PRIORITY, 0)),
		text(unix.NFTA_CHAIN_TYPE, "filter"))
}

// expr is one expression of a rule.
func expr(name string, attrs ...[]byte) []byte {
	return nested(unix.NFTA_LIST_ELEM, text(unix.NFTA_EXPR_NAME, name), nested(unix.NFTA_EXPR_DATA, attrs...))
}

// load puts one byte of a header into register 1, loadLink the name of the link that the
// packet leaves by.
func load(base, offset uint32) []byte {
	return expr("payload", number(unix.NFTA_PAYLOAD_DREG, unix.NFT_REG_1), number(unix.NFTA_PAYLOAD_BASE, base),
		number(unix.NFTA_PAYLOAD_OFFSET, offset), number(unix.NFTA_PAYLOAD_LEN, 1))
}

func loadLink() []byte {
	return expr("meta", number(unix.NFTA_META_DREG, unix.NFT_REG_1), number(unix.NFTA_META_KEY, unix.NFT_META_OIFNAME))
}

// compare continues the rule if the comparison op of register 1 with value holds.
func compare(op uint32, value ...byte) []byte {
	return expr("cmp", number(unix.NFTA_CMP_SREG, unix.NFT_REG_1), number(unix.NFTA_CMP_OP, op),
		nested(unix.NFTA_CMP_DATA, attr(unix.NFTA_DATA_VALUE, value)))
}

// rule applies action to TCP segments that have one of the flags and match link.
func (b *nftBatch) rule(table string, flags byte, link, action []byte) {
	const ipProtocol, tcpFlags = 9, 13 // offsets in the headers
	mask := expr("bitwise", number(unix.NFTA_BITWISE_SREG, unix.NFT_REG_1), number(unix.NFTA_BITWISE_DREG, unix.NFT_REG_1),
		number(unix.NFTA_BITWISE_LEN, 1),
		nested(unix.NFTA_BITWISE_MASK, attr(unix.NFTA_DATA_VALUE, []byte{flags})),
		nested(unix.NFTA_BITWISE_XOR, attr(unix.NFTA_DATA_VALUE, []byte{0})))
	b.message(unix.NFT_MSG_NEWRULE, unix.NLM_F_CREATE|unix.NLM_F_APPEND,
		text(unix.NFTA_RULE_TABLE, table), text(unix.NFTA_RULE_CHAIN, nftChain),
		nested(unix.NFTA_RULE_EXPRESSIONS,
			load(unix.NFT_PAYLOAD_TRANSPORT_HEADER, tcpFlags), mask, compare(unix.NFT_CMP_NEQ, 0),
			load(unix.NFT_PAYLOAD_NETWORK_HEADER, ipProtocol), compare(unix.NFT_CMP_EQ, unix.IPPROTO_TCP),
			loadLink(), link, action))
}

// run sends the batch as one transaction in the caller's network namespace and
// waits for all answers.
func (b *nftBatch) run() (err error) {
	want := b.n - 1 // every message but the first is answered
	b.add(unix.NFNL_MSG_BATCH_END, 0, unix.AF_UNSPEC, unix.NFNL_SUBSYS_NFTABLES)
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	defer func() { err = errors.Join(err, unix.Close(fd)) }()
	return b.exchange(fd, want)
}

// exchange sends the messages over a socket and waits for want acknowledgements.
func (b *nftBatch) exchange(fd int, want uint32) error {
	limit := unix.NsecToTimeval(int64(2 * time.Second))
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &limit); err != nil {
		return err
	}
	to := &unix.SockaddrNetlink{Family: unix.AF_NETLINK}
	if err := unix.Sendto(fd, b.buf, 0, to); err != nil {
		return fmt.Errorf("send: %w", err)
	}
	buf := make([]byte, 16<<10)
	for want > 0 {
		n, _, err := unix.Recvfrom(fd, buf, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		acks, err := nftAnswers(buf[:n])
		if err != nil {
			return err
		}
		want -= min(acks, want)
	}
	return nil
}

// nftAnswers counts the acknowledgements in a datagram; the first error wins.
func nftAnswers(b []byte) (uint32, error) {
	var acks uint32
	for len(b) >= unix.SizeofNlMsghdr {
		size := int(binary.NativeEndian.Uint32(b))
		if size < unix.SizeofNlMsghdr || size > len(b) {
			return acks, errors.New("malformed netlink answer")
		}
		if typ := binary.NativeEndian.Uint16(b[4:]); typ == unix.NLMSG_ERROR && size >= unix.SizeofNlMsghdr+4 {
			if no := int32(binary.NativeEndian.Uint32(b[unix.SizeofNlMsghdr:])); no != 0 {
				return acks, unix.Errno(-no)
			}
			acks++
		}
		b = b[min((size+3)&^3, len(b)):]
	}
	return acks, nil
}
