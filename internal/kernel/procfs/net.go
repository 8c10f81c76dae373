package procfs

import (
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Socket is a line of /proc/net/tcp, or of a table like it. Source: proc_pid_net(5).
type Socket struct {
	Local, Remote string // "0201800A:1F90" for 10.128.1.2:8080
	State         uint64 // as unix.BPF_TCP_*
	Unread        uint64 // bytes; of a listener, connections
	Inode         string
}

// TCPSockets lists the IPv4 sockets of the caller's network namespace.
func TCPSockets() ([]Socket, error) {
	text, err := Read(Self, "net/tcp")
	return ParseSockets(string(text)), err
}

// ListeningPorts lists the TCP ports that have a listener in the caller's network namespace.
func ListeningPorts() (ports []uint16) {
	for _, table := range []string{"net/tcp", "net/tcp6"} {
		text, _ := Read(Self, table) // a kernel may lack IPv6
		for _, s := range ParseSockets(string(text)) {
			if _, port, _ := strings.Cut(s.Local, ":"); s.State == unix.BPF_TCP_LISTEN {
				ports = append(ports, uint16(number(port, 16)))
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// ParseSockets parses the text of /proc/net/tcp, or of a table like it.
func ParseSockets(text string) (all []Socket) {
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) >= 10 && f[0] != "sl" {
			_, unread, _ := strings.Cut(f[4], ":")
			all = append(all, Socket{f[1], f[2], number(f[3], 16), number(unread, 16), f[9]})
		}
	}
	return all
}

// RawPeer returns the address that the raw socket with the inode ino is connected to, the zero
// value for none. getpeername(2) does not report it unless connect(2) was given a port.
//
// Expected errors: ENOENT (it is of another network namespace, or the table changed while it was
// read). Source: proc_net(5).
func RawPeer(family int, ino uint64) (netip.Addr, error) {
	path := "/proc/thread-self/net/raw"
	if family == unix.AF_INET6 {
		path += "6"
	}
	table, err := readWhole(path)
	if err != nil {
		return netip.Addr{}, err
	}
	for _, s := range ParseSockets(string(table)) {
		if s.Inode != strconv.FormatUint(ino, 10) {
			continue
		}
		if s.State != unix.BPF_TCP_ESTABLISHED {
			return netip.Addr{}, nil
		}
		text, _, _ := strings.Cut(s.Remote, ":")
		b, err := hex.DecodeString(text)
		for word := range slices.Chunk(b, 4) {
			slices.Reverse(word)
		}
		if a, ok := netip.AddrFromSlice(b); ok && err == nil {
			return a, nil
		}
		return netip.Addr{}, fmt.Errorf("%s: address %q", path, text)
	}
	return netip.Addr{}, fmt.Errorf("%s: socket %d: %w", path, ino, unix.ENOENT)
}

// CountUnrouted returns how many IPv4 packets of the caller's network namespace have had no route. /proc/net/snmp has for
// each protocol a line of names, then one of numbers (proc_pid_net(5)).
func CountUnrouted() (n uint64) {
	snmp, _ := os.ReadFile("/proc/self/net/snmp") // else none are known
	names, lines, _ := strings.Cut(string(snmp), "\n")
	values := strings.Fields(lines)
	if i := slices.Index(strings.Fields(names), "OutNoRoutes"); i >= 0 && i < len(values) {
		n, _ = strconv.ParseUint(values[i], 10, 64) // the kernel writes numbers
	}
	return n
}
