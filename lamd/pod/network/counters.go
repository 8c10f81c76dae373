package network

import (
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// closings counts the pod's sockets that are being closed. To list them, the kernel walks its table
// for all networks, which takes a core from a rank for milliseconds. So the list is read only when a
// connection may have changed. Safe for concurrent use.
type closings struct {
	mu   sync.Mutex // guards below
	calm *[3]uint64 // the TCP counters before the last listing, if it found no closing socket
}

func (c *closings) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	snmp, err := os.ReadFile("/proc/self/net/snmp")
	var now [3]uint64
	for i, name := range []string{"ActiveOpens", "PassiveOpens", "CurrEstab"} {
		now[i] = procfs.SNMPCounter(string(snmp), "Tcp", name)
	}
	if err == nil && c.calm != nil && *c.calm == now {
		return 0
	}
	c.calm = nil
	if some, err := kernel.Polling().TCPAny(unix.BPF_TCP_FIN_WAIT1, unix.BPF_TCP_LAST_ACK, unix.BPF_TCP_CLOSING, unix.BPF_TCP_CLOSE_WAIT); err == nil && !some {
		c.calm = &now
		return 0
	}
	sockets, err := procfs.TCPSockets()
	if err != nil {
		return 0
	}
	n, half := closingSockets(sockets)
	if n == 0 && !half { // older kernels change no counter when a half-closed socket is closed
		c.calm = &now
	}
	return n
}
