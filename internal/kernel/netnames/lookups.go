package netnames

import (
	"context"
	"errors"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// CheckLookups looks for a socket that exists, as a kernel without tcp_diag answers ENOENT, too.
func CheckLookups() error {
	var lc net.ListenConfig
	lc.SetMultipathTCP(false)
	l, err := lc.Listen(context.Background(), "tcp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	loopback, port := [16]byte{127, 0, 0, 1}, netip.MustParseAddrPort(l.Addr().String()).Port()
	_, err = kernel.New(nil).TCPLookup(-1, kernel.TCPTuple{Family: unix.AF_INET, Local: loopback, Remote: loopback, LocalPort: port})
	return errors.Join(err, l.Close())
}
