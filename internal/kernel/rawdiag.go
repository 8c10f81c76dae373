package kernel

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// PacketInfo is the state of a packet socket that getsockopt(2) does not report.
type PacketInfo struct {
	Protocol int // ETH_P_*, in host byte order
	Index    int // of its interface; 0: all, -1: one that was removed
	Groups   []PacketGroup
	Ring     bool // PACKET_RX_RING or PACKET_TX_RING
	Fanout   bool
}

// PacketGroup is one call of PACKET_ADD_MEMBERSHIP.
type PacketGroup struct {
	Index, Type int
	Address     []byte
}

// PacketSocket describes the packet socket with the inode ino.
//
// Expected errors: *Error with ENOENT (it is of another network namespace, or the kernel
// lacks CONFIG_PACKET_DIAG). Source: sock_diag(7), linux/packet_diag.h.
func (s *Sys) PacketSocket(ino uint64) (info *PacketInfo, err error) {
	const protocolAt, header, show = unix.SizeofNlMsghdr + 1, 16, 0xf // info, groups, rings, fanout
	request := diagRequest(diagByFamily, unix.NLM_F_REQUEST|unix.NLM_F_DUMP, unix.AF_PACKET, 0, make([]byte, diagIDLen))
	request[protocolAt], request[unix.SizeofNlMsghdr+8] = 0, show
	read := func(typ uint16, body []byte) (bool, error) {
		if typ == unix.NLMSG_ERROR || typ == unix.NLMSG_DONE {
			return true, diagStatus(body)
		}
		if len(body) >= header && uint64(binary.NativeEndian.Uint32(body[4:])) == ino {
			info = parsePacket(body[header:])
			info.Protocol = int(binary.NativeEndian.Uint16(body[2:]))
		}
		return info != nil, nil
	}
	err = s.do("sock_diag packet", 0, func() error {
		err := withDiag(-1, func(fd int) error { return diagAsk(fd, request, read) })
		if err == nil && info == nil {
			return unix.ENOENT
		}
		return err
	})
	return info, err
}

// parsePacket reads the attributes of a packet socket.
func parsePacket(b []byte) *PacketInfo {
	const attrInfo, attrGroups, attrRxRing, attrTxRing, attrFanout, groupSize = 0, 1, 2, 3, 4, 44
	ne, info := binary.NativeEndian, &PacketInfo{}
	for len(b) >= 4 {
		size := min(len(b), max(4, int(ne.Uint16(b))))
		switch kind, value := ne.Uint16(b[2:]), b[4:size]; {
		case kind == attrInfo && len(value) >= 4:
			info.Index = int(int32(ne.Uint32(value))) //nolint:gosec // signed in the kernel
		case kind == attrGroups:
			for ; len(value) >= groupSize; value = value[groupSize:] { // index, count, type, length, address
				g := PacketGroup{int(ne.Uint32(value)), int(ne.Uint16(value[8:])), value[12:min(groupSize, 12+int(ne.Uint16(value[10:])))]}
				info.Groups = append(info.Groups, slices.Repeat([]PacketGroup{g}, int(ne.Uint32(value[4:])))...)
			}
		case kind == attrRxRing, kind == attrTxRing:
			info.Ring = true
		case kind == attrFanout:
			info.Fanout = true
		}
		b = b[min(len(b), (size+3)&^3):]
	}
	return info
}

// RawPeer returns the address that the raw socket with the inode ino is connected to, the zero
// value for none. getpeername(2) does not report it unless connect(2) was given a port.
//
// Expected errors: ENOENT (it is of another network namespace). Source: proc_net(5).
func RawPeer(family int, ino uint64) (netip.Addr, error) {
	const remote, state, inode, established = 2, 3, 9, "01"
	path := "/proc/thread-self/net/raw"
	if family == unix.AF_INET6 {
		path += "6"
	}
	table, err := os.ReadFile(path)
	if err != nil {
		return netip.Addr{}, err
	}
	for line := range strings.Lines(string(table)) {
		f := strings.Fields(line)
		if len(f) <= inode || f[inode] != strconv.FormatUint(ino, 10) {
			continue
		}
		if f[state] != established {
			return netip.Addr{}, nil
		}
		text, _, _ := strings.Cut(f[remote], ":")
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
