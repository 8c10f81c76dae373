package trial

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket"
)

// renameSockets takes the ports and abstract names that the running job has out of m. Those of UDP are virtual anyway.
func renameSockets(m *image.Manifest) {
	salt := rand.Text()
	rename := func(name []byte) []byte {
		if len(name) == 0 || name[0] != 0 {
			return name
		}
		return fmt.Appendf(nil, "\x00%x", sha256.Sum256(append([]byte(salt), name...)))
	}
	for i := range m.Descriptions {
		switch d := &m.Descriptions[i]; {
		case d.TCP != nil && d.TCP.Remote == "":
			d.TCP.Local = kernel.AnyAddress(d.TCP.Family, 0).String()
		case d.Netlink != nil && d.Netlink.Port != 0: // to one above all pids, and below those that the kernel chooses
			sum := sha256.Sum256(fmt.Append(nil, salt, i))
			d.Netlink.Port = 1<<30 | binary.NativeEndian.Uint32(sum[:])>>2
		case d.Unix != nil:
			d.Unix.Name, d.Unix.Remote = rename(d.Unix.Name), rename(d.Unix.Remote)
			for k, from := range d.Unix.From {
				d.Unix.From[k] = rename(from)
			}
		}
	}
}

// connectAlone restores the connections of the pod self on the loopback. Those to other pods get an end that no process has, so
// that they are made and refilled as in a recovery.
func connectAlone(ctx context.Context, sys *kernel.Sys, m *image.Manifest, self netip.Addr) (*socket.Restored, error) {
	sockets, err := socket.NewHosted(socket.PodConfig{Sys: sys, Self: self})
	if err != nil {
		return nil, err
	}
	sockets.At(netip.AddrFrom4([4]byte{127, 0, 0, 1}))
	rec, peer := socket.FromDescriptions(m.Descriptions), netip.AddrFrom4([4]byte{127, 64, 0, 0})
	for _, e := range rec.Ends {
		remote, err := netip.ParseAddrPort(e.TCP.Remote)
		if err != nil || e.TCP.PeerGone || remote.Addr() == self || remote.Addr().IsLoopback() { // Restore reports an invalid one
			continue
		}
		peer = peer.Next()
		e.TCP.Remote = netip.AddrPortFrom(peer, remote.Port()).String()
		rec.Ends = append(rec.Ends, socket.End{Flags: e.Flags, TCP: &image.TCPEnd{
			Local: e.TCP.Remote, Remote: e.TCP.Local, State: e.TCP.State, Closed: e.TCP.EOF, Cookie: ^e.TCP.Cookie,
			Family: e.TCP.Family, SocketOptions: e.TCP.SocketOptions,
		}})
	}
	return sockets.Streams().Restore(ctx, rec, nil, uint64(m.Incarnation+1))
}
