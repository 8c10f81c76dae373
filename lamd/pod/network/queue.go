package network

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// queueNumber is that of the only queue in the network namespace of a pod.
const queueNumber = 0

// Source: linux/netfilter/nfnetlink_queue.h.
const (
	queuePacket   = unix.NFNL_SUBSYS_QUEUE << 8   // NFQNL_MSG_PACKET
	queueConfig   = unix.NFNL_SUBSYS_QUEUE<<8 | 2 // NFQNL_MSG_CONFIG
	queueVerdicts = unix.NFNL_SUBSYS_QUEUE<<8 | 3 // NFQNL_MSG_VERDICT_BATCH
)

// queue is where packets wait in the kernel for a verdict. The kernel drops them while no process
// has the queue open. When it is full they pass: a RST is not retransmitted, and its loss could hang
// a job.
type queue struct{ socket *os.File }

// openQueue opens the queue of the caller's network namespace; serve closes it.
//
// Expected errors: EPERM without CAP_NET_ADMIN over the namespace; EINVAL from a kernel
// without nfnetlink_queue.
func openQueue() (*queue, error) {
	const (
		command, params, mask, flags = 1, 2, 4, 5 // NFQA_CFG_*
		bind, noContents             = 1, 1       // NFQNL_CFG_CMD_BIND, NFQNL_COPY_META
		failOpen, unsplit            = 1, 4       // NFQA_CFG_F_FAIL_OPEN, NFQA_CFG_F_GSO
	)
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("queue of packets: socket: %w", err)
	}
	b := &nftBatch{}
	b.add(queueConfig, unix.NLM_F_ACK, unix.AF_UNSPEC, queueNumber,
		attr(command, []byte{bind, 0, 0, 0}), attr(params, []byte{0, 0, 0, 0, noContents}),
		number(mask, failOpen|unsplit), number(flags, failOpen|unsplit))
	const room = 1 << 20 // bytes, as far as the machine allows; a packet takes about a thousand
	if err := errors.Join(b.exchange(fd, 1), unix.SetNonblock(fd, true), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, room),
		unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_NO_ENOBUFS, 1)); err != nil {
		return nil, errors.Join(fmt.Errorf("queue of packets: %w", err), unix.Close(fd))
	}
	return &queue{os.NewFile(uintptr(fd), "queue of packets")}, nil
}

// serve accepts packets until ctx ends, or drops them if keep returns true. keep is called after
// packets have arrived, once for all that are waiting.
func (q *queue) serve(ctx context.Context, keep func() bool) error {
	const verdictHeader, drop, accept = 2, 0, 1 // NFQA_VERDICT_HDR, NF_DROP, NF_ACCEPT

	defer func() { _ = q.socket.Close() }() // nothing is buffered
	defer context.AfterFunc(ctx, func() { _ = q.socket.Close() })()
	raw, err := q.socket.SyscallConn()
	for buf := make([]byte, 4096); err == nil; {
		var last uint32
		if last, err = newest(raw, buf); err != nil {
			break
		}
		verdict := uint32(accept)
		if keep() {
			verdict = drop
		}
		b := &nftBatch{}
		b.add(queueVerdicts, 0, unix.AF_UNSPEC, queueNumber,
			attr(verdictHeader, binary.BigEndian.AppendUint32(nil, verdict), binary.BigEndian.AppendUint32(nil, last)))
		_, err = q.socket.Write(b.buf)
	}
	return cmp.Or(ctx.Err(), fmt.Errorf("shield: %w", err))
}

// newest waits for packets, and returns the number of the last one that is there.
func newest(socket syscall.RawConn, buf []byte) (last uint32, err error) {
	found := false
	waited := socket.Read(func(fd uintptr) bool {
		for {
			var n int
			if n, err = unix.Read(int(fd), buf); errors.Is(err, unix.EAGAIN) {
				err = nil
				return found
			}
			if err != nil {
				return true
			}
			if id, ok := packetID(buf[:n]); ok {
				last, found = id, true
			}
		}
	})
	return last, cmp.Or(waited, err)
}

// packetID returns the number of the packet that a datagram announces, from its first attribute.
// Other datagrams report that a verdict found no packet: a change of the rules empties the queue.
func packetID(b []byte) (uint32, bool) {
	const at = unix.SizeofNlMsghdr + 4 + unix.SizeofNlAttr // behind nfgenmsg
	if len(b) < at+4 || binary.NativeEndian.Uint16(b[4:]) != queuePacket {
		return 0, false
	}
	return binary.BigEndian.Uint32(b[at:]), true
}
