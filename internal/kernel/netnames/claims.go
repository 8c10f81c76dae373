package netnames

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Claims are the ports and abstract names that one pod has in the network of its host. The kernel would let the sockets of
// two pods share a port, and does not tell a pod's listener from a server of the host.
//
// A claim is a lock on one byte of /dev/null, which the pods of all users share, and ends with its supervisor. Where that
// file cannot be locked, every claim is granted. Safe for concurrent use.
type Claims struct {
	file    *os.File
	network uint64 // the inode of the namespace
}

// NewClaims returns an empty set of claims in the caller's network namespace.
func NewClaims() *Claims {
	var namespace unix.Stat_t
	_ = unix.Stat(procfs.Path(procfs.Self, "ns/net"), &namespace) // else the kernel has only one
	file, _ := os.OpenFile(os.DevNull, os.O_RDWR, 0)              // else locking fails
	return &Claims{file: file, network: namespace.Ino}
}

// TCPPort returns the name under which a port is claimed.
func TCPPort(number uint16) string { return "tcp " + strconv.Itoa(int(number)) }

// firstClaim lies beyond the locks by which pods claim cores.
const firstClaim = 1 << 61

func (c *Claims) lock(command int, kind int16, name string) (unix.Flock_t, error) {
	sum := sha256.Sum256(fmt.Append(nil, c.network, " ", name))
	l := unix.Flock_t{Type: kind, Start: firstClaim + int64(binary.BigEndian.Uint64(sum[:])%firstClaim), Len: 1} //nolint:gosec // 61 bits
	err := unix.FcntlFlock(c.file.Fd(), command, &l)
	return l, err
}

// Take claims a name, and returns false if another pod has it.
func (c *Claims) Take(name string) bool {
	_, err := c.lock(unix.F_OFD_SETLK, unix.F_WRLCK, name)
	return err == nil || !c.OfAnother(name)
}

// Release ends the claim of a name, if there is one.
func (c *Claims) Release(name string) {
	_, _ = c.lock(unix.F_OFD_SETLK, unix.F_UNLCK, name) // else it was never locked
}

// OfAnother reports whether another pod has claimed a name.
func (c *Claims) OfAnother(name string) bool {
	l, err := c.lock(unix.F_OFD_GETLK, unix.F_WRLCK, name)
	return err == nil && l.Type != unix.F_UNLCK && l.Start >= firstClaim
}

// Services returns job.NodeAddresses.Services of this host.
func Services() []uint16 {
	c := NewClaims()
	defer c.file.Close() //nolint:errcheck // nothing was written
	return slices.DeleteFunc(procfs.ListeningPorts(), func(port uint16) bool { return c.OfAnother(TCPPort(port)) })
}
