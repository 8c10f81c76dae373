package socket

import (
	"errors"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/test/formattest"
)

// ss and lsof find a server by its real port.
func TestRestoredListenerKeepsPortWithOldConnections(t *testing.T) {
	p := newHostedPod(t)
	listener, at := p.listen()
	formattest.Must(t, unix.SetsockoptInt(listener, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
	rec, err := p.checkpoint("1")
	p.dial(at)
	p.accept(listener)
	formattest.Must(t, err, unix.Shutdown(listener, unix.SHUT_RDWR))
	back, err := p.streams.Restore(t.Context(), rec, nil, 2)
	formattest.Must(t, err)
	defer back.Close() //nolint:errcheck // the test is over
	if now, _ := p.Resolve(at); now.Port() != at.Port() {
		t.Errorf("port %d leads to %v", at.Port(), now)
	}
}

func TestRestoredQueueKeepsPeersAlias(t *testing.T) {
	p, q := newHostedPod(t), &Queues{}
	p.UseQueues(q)
	file, err := q.files.Make(kernel.New(nil).Socket(-1, unix.AF_INET))
	formattest.Must(t, err)
	k := &socket{held: held{file}, remote: netip.MustParseAddrPort("192.0.2.2:40000"), want: &image.TCPEnd{RemoteAlias: "198.51.100.2"}}
	formattest.Must(t, q.addRestored(&socket{cookie: 1}, k), file.Close())
	defer q.discard()
	if got := q.byListener[1][0].peer.String(); got != "198.51.100.2:40000" {
		t.Errorf("accept would return %s", got)
	}
}

// A reader must not take a stream that was cut off for a whole one.
func TestResetBehindUnreadBytesIsRestored(t *testing.T) {
	p := newHostedPod(t)
	listener, at := p.listen()
	client := p.dial(at)
	server := p.accept(listener)
	_, err := p.sys.Send(client, []byte("half"))
	formattest.Must(t, err, p.sys.Disconnect(client))
	_, err = p.sys.Poll(server, unix.POLLRDHUP, 10000)
	formattest.Must(t, err)
	p.fds = []int{server}
	rec, err := p.checkpoint("1")
	formattest.Must(t, err)
	back, err := p.streams.Restore(t.Context(), rec, nil, 2)
	formattest.Must(t, err)
	defer back.Close() //nolint:errcheck // the test is over
	formattest.Must(t, back.releaseHosted(t.Context(), p.Hosted))
	for name, fd := range map[string]int{"original": server, "restored": back.sockets[0].fd()} {
		buf := make([]byte, 8)
		n, _ := unix.Read(fd, buf)
		if _, err := unix.Read(fd, buf); n != 4 || !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("%s: %d bytes, then %v", name, n, err)
		}
	}
}
