package procfs

import (
	"slices"
	"strconv"
	"strings"
)

// TCPSocket is a line of /proc/net/tcp. Source: proc_pid_net(5).
type TCPSocket struct {
	Local, Remote string // "0201800A:1F90" for 10.128.1.2:8080
	State         uint64 // as unix.BPF_TCP_*
	Unread        uint64 // bytes; of a listener, connections
	Inode         string
}

// TCPSockets lists the IPv4 sockets of the caller's network namespace.
func TCPSockets() ([]TCPSocket, error) {
	text, err := Read(Self, "net/tcp")
	return ParseTCPSockets(string(text)), err
}

// ParseTCPSockets parses the text of /proc/net/tcp.
func ParseTCPSockets(text string) (all []TCPSocket) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) >= 10 && f[0] != "sl" {
			_, unread, _ := strings.Cut(f[4], ":")
			all = append(all, TCPSocket{f[1], f[2], number(f[3], 16), number(unread, 16), f[9]})
		}
	}
	return all
}

// SNMPCounter returns a number of /proc/net/snmp (proc_pid_net(5)), which has for each protocol a
// line of names, then one of numbers.
func SNMPCounter(snmp, protocol, name string) (n uint64) {
	_, lines, _ := strings.Cut(snmp, protocol+": ")
	names, lines, _ := strings.Cut(lines, "\n"+protocol+": ")
	numbers, _, _ := strings.Cut(lines, "\n")
	values := strings.Fields(numbers)
	if i := slices.Index(strings.Fields(names), name); i >= 0 && i < len(values) {
		n, _ = strconv.ParseUint(values[i], 10, 64) // the kernel writes numbers
	}
	return n
}
