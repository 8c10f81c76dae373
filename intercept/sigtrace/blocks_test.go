package sigtrace

import (
	"math"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/test/progtest"
)

// FuzzBlocks: whatever its other arguments are, no call waits on a socket that has room and a peer.
func FuzzBlocks(f *testing.F) {
	const at = progtest.Address
	for _, nr := range []uint16{unix.SYS_SENDMSG, unix.SYS_OPENAT, unix.SYS_OPENAT2, unix.SYS_WRITEV, unix.SYS_IOCTL, unix.SYS_SPLICE} {
		f.Add(nr, progtest.Words(0, at+48, 0, 0, 0, 0, 0, 0, at, math.MaxUint64))
		f.Add(nr, progtest.Words(0, at+4095, math.MaxUint64))
		f.Add(nr, progtest.Words(0, math.MaxUint64, at+4092))
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		f.Fatal(err)
	}
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	f.Fuzz(func(t *testing.T, nr uint16, input []byte) {
		c := call{tid: os.Getpid(), nr: uint64(nr), args: progtest.Arguments(t, input)}
		c.blocks()
		c.args[0] = uint64(pair[0])
		onSocket := nr == unix.SYS_WRITEV || nr == unix.SYS_IOCTL || nr == unix.SYS_SENDMSG && c.word(c.args[1]) == 0
		if c.blocks() && onSocket {
			t.Errorf("call %d with %#x is said to block", nr, c.args)
		}
	})
}
