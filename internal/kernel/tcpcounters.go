package kernel

import (
	"encoding/binary"
	"fmt"

	"golang.org/x/sys/unix"
)

// TCPCounters is what the socket diagnostics report of a connection. The kernel reads the lengths of the queues first,
// and then, under the socket's lock, Acked and Received.
type TCPCounters struct {
	Cookie, Inode   uint64
	Family, TOS     int
	Unread, Unacked int    // bytes; an urgent one counts
	Acked, Received uint64 // as in TCPInfo
	SndBuf, RcvBuf  int    // as getsockopt reports them
}

// EachOpenTCP calls fn for the connections of the caller's namespace that are established, and shut down in neither
// direction. While other connections come and go, it may miss one, or report it twice.
//
// Expected errors: *Error with ENOENT (kernel without CONFIG_INET_TCP_DIAG).
// Source: inet_sk_diag_fill in net/ipv4/inet_diag.c.
func EachOpenTCP(s *Sys, fn func(TCPCounters)) error {
	const extensions = 18 // offset in the request
	return s.do("sock_diag counters", 0, func() error {
		for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
			request := diagRequest(diagByFamily, unix.NLM_F_DUMP, family, unix.IPPROTO_TCP, 1<<unix.BPF_TCP_ESTABLISHED, make([]byte, diagIDLen))
			request[extensions] = 1<<(inetDiagInfo-1) | 1<<(inetDiagTOS-1) | 1<<(inetDiagMemory-1)
			if err := diagQuery(-1, request, func(body []byte) (bool, error) { return false, parseCounters(body, fn) }); err != nil {
				return err
			}
		}
		return nil
	})
}

// Attributes of linux/inet_diag.h.
const (
	inetDiagInfo     = 2
	inetDiagTOS      = 5
	inetDiagMemory   = 7
	inetDiagShutdown = 8
)

// parseCounters reads struct inet_diag_msg and its attributes. It calls fn if all are there, and the connection is open.
func parseCounters(body []byte, fn func(TCPCounters)) error {
	const header = 72
	if len(body) < header {
		return fmt.Errorf("socket description of %d bytes", len(body))
	}
	var attributes [inetDiagShutdown + 1][]byte
	err := EachAttribute(body[header:], func(kind uint16, value []byte) {
		if int(kind) < len(attributes) {
			attributes[kind] = value
		}
	})
	info, tos, memory := attributes[inetDiagInfo], attributes[inetDiagTOS], attributes[inetDiagMemory]
	if err != nil || len(info) < 136 || len(tos) < 1 || len(memory) < 16 ||
		info[0] != unix.BPF_TCP_ESTABLISHED || string(attributes[inetDiagShutdown]) != "\x00" {
		return err
	}
	word, long := binary.NativeEndian.Uint32, binary.NativeEndian.Uint64
	fn(TCPCounters{
		Cookie: long(body[44:]), Inode: uint64(word(body[68:])), Family: int(body[0]), TOS: int(tos[0]),
		Unread: int(word(body[56:])), Unacked: int(word(body[60:])), Acked: long(info[120:]), Received: long(info[128:]),
		RcvBuf: int(word(memory[4*unix.SK_MEMINFO_RCVBUF:])), SndBuf: int(word(memory[4*unix.SK_MEMINFO_SNDBUF:])),
	})
	return nil
}
