package netcall

import (
	"encoding/json"
	"errors"
	"io"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// The methods of Line are released through witness.ShareNetwork. They carry JSON between two Lines; Client and Server do not use them.

// Close closes this end.
func (l Line) Close() { _ = unix.Close(int(l)) } // messages are never buffered here

// Call sends a request with a copy of socket, unless that is negative, and returns the line of the call.
func (l Line) Call(q Request, socket int) (Line, error) {
	ends, err := makePair()
	if err != nil {
		return -1, err
	}
	ours, theirs := Line(ends[0]), Line(ends[1])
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
