// Package sockhistory has what pod-init, which sees the calls on sockets, tells a checkpoint about them.
package sockhistory

import "golang.org/x/sys/unix"

// History is a digest of the calls with which processes have changed the options or the owner of a socket. pod-init
// records it, and the supervisor fetches it at a freeze. While it stays the same, so do they.
type History uint64

// Unknown says nothing about its socket.
const Unknown History = 0

// New returns a History that is known.
func New(digest uint64, connected bool) History {
	if connected {
		return History(digest | 3)
	}
	return History(digest&^1 | 2)
}

// Connected reports whether the calls include the connect(2) or accept(2). Sockets that processes have made, and that have
// the same such history, have the same options.
func (h History) Connected() bool { return h&1 != 0 }

// UnrecordedOptions returns the TCP options that no History covers, because programs set them for every message. The keys
// are those of image.SocketOptions.
func UnrecordedOptions() [3]TCPOption {
	return [...]TCPOption{{"cork", unix.TCP_CORK}, {"quickack", unix.TCP_QUICKACK}, {"nodelay", unix.TCP_NODELAY}}
}

// TCPOption is an option of the level IPPROTO_TCP.
type TCPOption struct {
	Key    string
	Number uint32
}
