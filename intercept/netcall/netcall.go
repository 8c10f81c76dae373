// Package netcall carries socket calls from pod-init, which intercepts them, to the supervisor, which makes them with
// translated addresses (lamd/pod/hostnet).
//
// All calls share one socket pair, which only these two processes have:
//
//	Client in pod-init                 Server in the supervisor
//	Request, the caller's socket  ->
//	                              <-   ready, before the first effect
//	commit                        ->   once the result is sure to reach the caller
//	                              <-   Reply, maybe with an accepted socket
//
// A Request that is Sure leaves out the two messages in the middle. Until it commits, the client may cancel. The Reply
// then has ECANCELED if the call has had no effect, and the caller can repeat it.
//
// Waking a thread costs more than most calls. So both sides continue a call in the goroutine that has received its message.
package netcall

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/netnames"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Op is a kind of call.
type Op string

// The ops.
const (
	Bind      Op = "bind"      // to Addr
	Listen    Op = "listen"    // with Backlog
	Connect   Op = "connect"   // to Addr, without waiting for the handshake
	Accept    Op = "accept"    // without waiting for a client
	SockName  Op = "sockname"  // Reply.Addr
	PeerName  Op = "peername"  // likewise
	Datagram  Op = "datagram"  // the caller is about to send one to Addr; Reply.Addr is its alias
	Sent      Op = "sent"      // it has done so
	Copy      Op = "copy"      // it is about to give a UDP socket another descriptor
	Sender    Op = "sender"    // Reply.Addr is the peer whose alias is Addr
	Interface Op = "interface" // Reply.Link and Host; it has no socket

	// These are the methods of netnames.Abstract, for Name. Only the first has a socket.
	BindAbstract Op = "bindabstract"
	ActualName   Op = "actualname"
	VirtualName  Op = "virtualname"
)

// Request is a call.
type Request struct {
	Op      Op
	Addr    netip.AddrPort
	Name    string
	Backlog int
	Sure    bool // the caller waits for the result, whatever happens
	MPI     bool // Connect and Accept, with Pod.Guards: the caller LoadsMPI

	Unwatched bool // Bind, Sent and Copy: sendmsg(2) and recvmsg(2) on this UDP socket are not intercepted
}

// Reply is the result of a call.
type Reply struct {
	GoOn   bool // the caller is to make the call itself
	Plain  bool // Connect, Accept: the real addresses are the virtual ones
	Errno  unix.Errno
	Addr   netip.AddrPort
	Name   []byte
	Family int        // of Addr, if it is not the socket's
	Link   string     // the interface that has Host
	Host   netip.Addr // the address that the pod's own stands for

	Group bool // Datagram: it is a broadcast or multicast, whose alias depends on the socket
}

// Pod is what pod-init knows of the network from its start.
type Pod struct {
	netnames.Table `json:"table"`

	Self   netip.Addr
	Suffix string // of lampause's abstract sockets in this pod
	Guards bool   // the connections of MPI processes may get guards
}

// LoadsMPI reports whether a process has loaded the library of MPICH or Open MPI, or of an MPI that names its files like
// them.
func LoadsMPI(pid int) bool {
	mapped, _ := procfs.Maps(pid) // none: it has ended
	return slices.ContainsFunc(mapped, func(m procfs.Map) bool {
		name := filepath.Base(m.Path)
		return strings.HasPrefix(name, "libmpi.so") || strings.HasPrefix(name, "libmpich.so")
	})
}
