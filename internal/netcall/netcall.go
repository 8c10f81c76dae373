// Package netcall carries the socket calls of a pod without a network namespace from pod-init, which intercepts them, to
// the supervisor, which makes them with translated addresses (lamd/pod/hostnet).
//
// Each call has a Line of its own, which is sent through a socket pair that only these two processes have:
//
//	pod-init                           supervisor
//	Request, the caller's socket  ->
//	                              <-   Reply with Ready, if the call had to wait for another pod
//	an empty message              ->   once the result is sure to reach the caller
//	                              <-   Reply, maybe with an accepted socket
//
// Ending the line before that empty message cancels the call, and the caller can repeat it. A Request that is Sure leaves
// out the two messages in the middle, and its Reply says whether it was cancelled.
package netcall

import (
	"encoding/json"
	"errors"
	"io"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/internal/netnames"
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
	Datagram  Op = "datagram"  // the caller is about to send one to Addr
	Interface Op = "interface" // Reply.Link and Host; it has no socket
)

// Request is a call.
type Request struct {
	Op      Op             `json:"op"`
	Addr    netip.AddrPort `json:"addr,omitzero"`
	Backlog int            `json:"backlog,omitempty"`
	Sure    bool           `json:"sure,omitempty"` // the caller waits for the result, whatever happens
	MPI     bool           `json:"mpi,omitempty"`  // Connect and Accept, with Pod.Guards: the caller LoadsMPI
}

// Reply is the result of a call, unless it is Ready.
type Reply struct {
	Ready  bool           `json:"ready,omitempty"`
	GoOn   bool           `json:"go_on,omitempty"` // the caller is to make the call itself
	Plain  bool           `json:"plain,omitempty"` // Connect, Accept: the real addresses are the virtual ones
	Errno  unix.Errno     `json:"errno,omitempty"`
	Addr   netip.AddrPort `json:"addr,omitzero"`
	Family int            `json:"family,omitempty"` // of Addr, if it is not the socket's
	Link   string         `json:"link,omitempty"`   // the interface that has Host
	Host   netip.Addr     `json:"host,omitzero"`    // the address that the pod's own stands for
}

// Pod is what pod-init knows of the network from its start.
type Pod struct {
	netnames.Table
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

// Line is one end of a socket pair that keeps the bounds of messages.
type Line int

// Pair returns the two ends of a new line.
func Pair() (a, b Line, err error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	return Line(ends[0]), Line(ends[1]), err
}

// Close closes this end.
func (l Line) Close() { _ = unix.Close(int(l)) } // messages are never buffered here

// Call sends a request with a copy of socket, unless that is negative, and returns the line of the call.
func (l Line) Call(q Request, socket int) (Line, error) {
	ours, theirs, err := Pair()
	if err != nil {
		return -1, err
	}
	defer theirs.Close()
	if err := l.Send(q, int(theirs), socket); err != nil {
		ours.Close()
		return -1, err
	}
	return ours, nil
}

// Send sends a message with copies of the descriptors that are not negative.
func (l Line) Send(message any, fds ...int) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	var rights []byte
	for len(fds) > 0 && fds[len(fds)-1] < 0 {
		fds = fds[:len(fds)-1]
	}
	if len(fds) > 0 {
		rights = unix.UnixRights(fds...)
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Sendmsg(int(l), text, rights, nil, unix.MSG_NOSIGNAL)
	}
	return err
}

// Await reports whether a message has come, or the line has ended, within a time.
func (l Line) Await(limit time.Duration) bool {
	var sys *kernel.Sys
	ready, err := sys.Poll(int(l), unix.POLLIN, int(limit.Milliseconds()))
	return ready != 0 || err != nil
}

// Receive waits for a message. The caller closes the descriptors; one that was not sent is -1.
//
// Expected errors: io.EOF when the other end is closed.
func (l Line) Receive(message any) (fds [2]int, err error) {
	fds = [2]int{-1, -1}
	text, control := make([]byte, 256), make([]byte, unix.CmsgSpace(4*len(fds)))
	var n, size int
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		n, size, _, _, err = unix.Recvmsg(int(l), text, control, unix.MSG_CMSG_CLOEXEC)
	}
	if err != nil {
		return fds, err
	}
	if n == 0 {
		return fds, io.EOF
	}
	if all, _ := unix.ParseSocketControlMessage(control[:size]); len(all) > 0 { // the kernel has written it
		rights, _ := unix.ParseUnixRights(&all[0]) // likewise
		copy(fds[:], rights)
	}
	return fds, json.Unmarshal(text[:n], message)
}
