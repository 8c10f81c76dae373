package witness

import (
	"errors"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// awaitRelay delays a call on one of Order.Relayed until that file has what the processes have printed.
// The call goes on whatever fails here.
func (r *request) awaitRelay() {
	if r.err != nil || len(r.w.relayed) == 0 || !slices.ContainsFunc(r.names, func(at name) bool { return slices.Contains(r.w.relayed, filepath.Base(at.Name)) }) {
		return
	}
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	const limitMS = 1500
	if unix.Connect(fd, &unix.SockaddrUnix{Name: r.w.relay}) != nil {
		return
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, limitMS)
	}
}
