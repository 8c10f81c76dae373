package kernel

import (
	"encoding/binary"
	"errors"

	"golang.org/x/sys/unix"
)

// UDPShutForWriting reports whether the connected UDP socket with the inode ino and the addresses
// t was shut down for writing, which poll(2) does not show. A kernel without CONFIG_INET_UDP_DIAG
// finds no such socket, and the result is false.
// Source: sock_diag(7), INET_DIAG_SHUTDOWN.
func (s *Sys) UDPShutForWriting(ino uint64, t TCPTuple) (shut bool, err error) {
	const protocolAt, inodeAt, attrShutdown, sendShutdown = unix.SizeofNlMsghdr + 1, 4 + diagIDLen + 16, 8, 2
	// The kernel looks for the socket that would get a datagram with these addresses.
	t.Local, t.Remote, t.LocalPort, t.RemotePort = t.Remote, t.Local, t.RemotePort, t.LocalPort
	request := diagRequest(diagByFamily, unix.NLM_F_REQUEST, t.Family, allStates, t.id())
	request[protocolAt] = unix.IPPROTO_UDP
	read := func(typ uint16, body []byte) (bool, error) {
		if typ == unix.NLMSG_ERROR {
			return true, diagStatus(body)
		}
		if len(body) < inodeAt+4 || uint64(binary.NativeEndian.Uint32(body[inodeAt:])) != ino {
			return true, nil
		}
		for b := body[inodeAt+4:]; len(b) > 4; {
			if binary.NativeEndian.Uint16(b[2:]) == attrShutdown {
				shut = b[4]&sendShutdown != 0
			}
			b = b[min(len(b), max(4, (int(binary.NativeEndian.Uint16(b))+3)&^3)):]
		}
		return true, nil
	}
	err = s.do("sock_diag udp", 0, func() error {
		return withDiag(-1, func(fd int) error { return diagAsk(fd, request, read) })
	})
	if errors.Is(err, unix.ENOENT) {
		err = nil
	}
	return shut, err
}
