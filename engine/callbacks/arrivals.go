package callbacks

import (
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/process/wishes"
)

// arrivals counts the programs that announce that they take part in checkpoints. The kernel queues
// the announcements until they are read, so count reads first: it includes every announcement sent
// before the call, however busy the machine is.
type arrivals struct {
	conn *net.UnixConn
	raw  syscall.RawConn
	told int // what next has reported; only next uses it

	mu sync.Mutex // guards reading together with n
	n  int
}

// hearArrivals listens for the programs in the caller's network namespace.
func hearArrivals(name string) (*arrivals, error) {
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: "@" + name})
	if err != nil {
		return nil, fmt.Errorf("programs that take part: %w", err)
	}
	raw, err := conn.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PASSCRED, 1) }) //nolint:gosec // a descriptor
	}
	if err != nil {
		return nil, fmt.Errorf("programs that take part: %w", err)
	}
	return &arrivals{conn: conn, raw: raw}, nil
}

// next waits until more programs have arrived than it has reported. It returns false after close.
func (a *arrivals) next() bool {
	err := a.raw.Read(func(fd uintptr) bool {
		n := a.read(fd)
		more := n != a.told
		a.told = n
		return more
	})
	return err == nil
}

// count returns how many programs have arrived. a may be nil.
func (a *arrivals) count() (n int) {
	if a == nil {
		return 0
	}
	if err := a.raw.Control(func(fd uintptr) { n = a.read(fd) }); err != nil { // closed: the pod ends
		return 0
	}
	return n
}

// read consumes the queued announcements, and returns how many programs have arrived.
func (a *arrivals) read(fd uintptr) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	for word, sender := make([]byte, 16), make([]byte, unix.CmsgSpace(unix.SizeofUcred)); ; {
		_, n, _, _, err := unix.Recvmsg(int(fd), word, sender, unix.MSG_DONTWAIT) //nolint:gosec // a descriptor
		if err != nil {
			return a.n
		}
		if wishes.Sender(sender[:n]) == os.Geteuid() {
			a.n++
		}
	}
}

func (a *arrivals) close() error { return a.conn.Close() }
