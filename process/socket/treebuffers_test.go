package socket

import (
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/fdstore"
)

// TestFullestConnectionOfATree: under the limits of RHEL 8 and 9, the most that a checkpoint accepts fits into a new
// connection, and more is refused.
func TestFullestConnectionOfATree(t *testing.T) {
	const most = (6 + 4) << 20 / 16 * 15
	s := newStage(t)
	s.ns.sysctl(t, "ipv4/tcp_rmem", "4096 131072 6291456")
	s.ns.sysctl(t, "ipv4/tcp_wmem", "4096 16384 4194304")
	var a, b int
	s.ns.inside(t, func() (err error) {
		a, b, err = loopbackPair(s.sys, 0)
		return err
	})
	files := fdstore.New(s.sys)
	defer func() { must(t, files.Close()) }()
	hold := func(fd int) held {
		file, err := files.Make(fd, nil)
		must(t, err)
		return held{file}
	}
	from, to := hold(a), hold(b)
	must(t, widen(testCtx(t), &socket{held: from, sys: s.sys}, &socket{held: to, sys: s.sys, want: &image.TCPEnd{}}, most))

	sender := &end{held: from, sys: s.sys, peer: &end{held: to, sys: s.sys}}
	sendAndCheck := func(n int) (why string) {
		_, err := sendAll(testCtx(t), s.sys, a, make([]byte, n))
		must(t, err)
		s.ns.inside(t, func() error {
			for range 20 { // as settle does: until it is acknowledged, a byte counts at both ends
				err = errors.Join(s.sys.SetSockInt(b, unix.IPPROTO_TCP, unix.TCP_QUICKACK, 1), sleep(t.Context(), time.Millisecond))
				if err != nil {
					return err
				}
			}
			why, err = sender.checkRoom()
			return err
		})
		return why
	}
	if why := sendAndCheck(most); why != "" {
		t.Errorf("%d bytes are refused: %s", most, why)
	}
	if why := sendAndCheck(1); !strings.Contains(why, "tcp_rmem") {
		t.Errorf("one byte more: %q, want a refusal", why)
	}
}
