package pids

import (
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
)

// awaitEnd returns when no running process has an id. It occupies no thread meanwhile.
func awaitEnd(pid int) {
	fd, err := kernel.New(nil).PidfdOpen(pid)
	if err != nil {
		return
	}
	_ = unix.SetNonblock(fd, true) // for the runtime's poller
	file := os.NewFile(uintptr(fd), "pidfd")
	defer func() { _ = file.Close() }() // never written
	hasEnded := func(fd uintptr) bool { return kernel.AwaitEnd(int(fd), 0) }
	if raw, err := file.SyscallConn(); err == nil && raw.Read(hasEnded) == nil {
		return
	}
	for !hasEnded(uintptr(fd)) { // without the feature kernel.Pidfd; all processes are looked at together
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
	}
}
