package kernel

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// TCPTuple is the address part of struct inet_diag_sockid.
type TCPTuple struct {
	Family     int // AF_INET, AF_INET6
	Local      [16]byte
	Remote     [16]byte
	LocalPort  uint16
	RemotePort uint16
}

// TCPDestroy makes the kernel forget a connection of the namespace, also one that
// no process has open any more: in TIME_WAIT, or lingering after close.
//
// Expected errors: *Error with ENOENT (there is none), EOPNOTSUPP (kernel
// without CONFIG_INET_DIAG_DESTROY). Source: sock_diag(7), SOCK_DESTROY.
func (s *Sys) TCPDestroy(netns int, t TCPTuple) error {
	return s.do("SOCK_DESTROY", 0, func() error {
		return withDiag(netns, func(fd int) error { return diagDestroy(fd, t.Family, t.id()) })
	})
}

// TCPDestroyAll makes the kernel forget every connection of the namespace, also
// those that no process has open any more; n is how many there were. Peers are
// reset.
//
// Expected errors: as for TCPDestroy.
func (s *Sys) TCPDestroyAll(netns int) (n int, err error) {
	err = s.do("SOCK_DESTROY all", 0, func() error {
		return withDiag(netns, func(fd int) error {
			for _, family := range []int{unix.AF_INET, unix.AF_INET6} {
				ids, err := diagDump(fd, family, openStates)
				if err != nil {
					return err
				}
				for _, id := range ids {
					err := diagDestroy(fd, family, id)
					if err != nil && !errors.Is(err, unix.ENOENT) {
						return err
					}
					n++
				}
			}
			return nil
		})
	})
	return n, err
}

// id lays t out as struct inet_diag_sockid: ports (big endian), addresses,
// interface, and a cookie of ones, which means any.
func (t TCPTuple) id() []byte {
	b := make([]byte, 0, diagIDLen)
	b = binary.BigEndian.AppendUint16(b, t.LocalPort)
	b = binary.BigEndian.AppendUint16(b, t.RemotePort)
	b = append(b, t.Local[:]...)
	b = append(b, t.Remote[:]...)
	b = append(b, 0, 0, 0, 0)
	return append(b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff)
}

func diagDestroy(fd, family int, id []byte) error {
	request := diagRequest(diagKill, unix.NLM_F_ACK, family, unix.IPPROTO_TCP, allStates, id)
	return diagAsk(fd, request, func([]byte) (bool, error) { return false, nil })
}

// diagDump returns the ids of all sockets of a family that are in some states.
func diagDump(fd, family int, states uint32) (ids [][]byte, err error) {
	request := diagRequest(diagByFamily, unix.NLM_F_DUMP, family, unix.IPPROTO_TCP, states, make([]byte, diagIDLen))
	err = diagAsk(fd, request, func(body []byte) (bool, error) {
		if len(body) < 4+diagIDLen {
			return true, fmt.Errorf("socket description of %d bytes", len(body))
		}
		ids = append(ids, append([]byte(nil), body[4:4+diagIDLen]...)) // after family, state, timer, retransmits
		return false, nil
	})
	return ids, err
}
