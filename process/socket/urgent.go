package socket

import (
	"errors"

	"golang.org/x/sys/unix"
)

// No record has the urgent mark of a stream (tcp(7)), so a checkpoint waits until the program has read past it.
const urgentData = "urgent data is not supported"

// hasUrgentByte reports whether one is waiting or announced. Otherwise MSG_OOB fails with EINVAL.
func (e *end) hasUrgentByte() bool {
	_, err := e.sys.Peek(e.fd(), make([]byte, 1), unix.MSG_OOB)
	return err == nil
}

// pollReceived returns the events of the receiving direction, and refuses urgent data.
func (e *end) pollReceived() (int16, error) {
	const unread = unix.POLLIN | unix.POLLPRI
	ready, err := e.sys.Poll(e.fd(), unread|unix.POLLRDHUP, 0)
	if err == nil && ready&unread != 0 {
		err = e.checkUrgentMark()
	}
	return ready, err
}

// checkUrgentMark refuses an end with unread bytes behind an urgent mark. The mark stays when the urgent byte has been
// taken, and SIOCINQ ends there unless the socket has SO_OOBINLINE.
func (e *end) checkUrgentMark() error {
	if e.hasUrgentByte() {
		return e.refuseNow(urgentData)
	}
	if e.tcp.Options["oobinline"] != 0 {
		return nil
	}
	if err := e.sys.SetSockInt(e.fd(), unix.SOL_SOCKET, unix.SO_OOBINLINE, 1); err != nil {
		return err
	}
	all, allErr := e.sys.SockIoctl(e.fd(), unix.SIOCINQ)
	undoErr := twice(func() error { return e.sys.SetSockInt(e.fd(), unix.SOL_SOCKET, unix.SO_OOBINLINE, 0) })
	before, err := e.sys.SockIoctl(e.fd(), unix.SIOCINQ)
	if err := errors.Join(allErr, undoErr, err); err != nil || all <= before+1 {
		return err
	}
	return e.refuseNow(urgentData)
}
