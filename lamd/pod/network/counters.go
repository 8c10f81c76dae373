package network

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// counter returns a number of /proc/net/snmp (proc_pid_net(5)), which has for each protocol a
// line of names, then one of numbers.
func counter(snmp, protocol, name string) (n uint64) {
	_, lines, _ := strings.Cut(snmp, protocol+": ")
	names, lines, _ := strings.Cut(lines, "\n"+protocol+": ")
	numbers, _, _ := strings.Cut(lines, "\n")
	values := strings.Fields(numbers)
	if i := slices.Index(strings.Fields(names), name); i >= 0 && i < len(values) {
		n, _ = strconv.ParseUint(values[i], 10, 64) // the kernel writes numbers
	}
	return n
}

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
		now[i] = counter(string(snmp), "Tcp", name)
	}
	if err == nil && c.calm != nil && *c.calm == now {
		return 0
	}
	c.calm = nil
	f, err := os.Open("/proc/self/net/tcp")
	if err != nil {
		return 0
	}
	defer func() { _ = f.Close() }() // read only
	n, half := closingSockets(f)
	if n == 0 && !half { // older kernels change no counter when a half-closed socket is closed
		c.calm = &now
	}
	return n
}
