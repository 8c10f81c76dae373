package kernel

import (
	"errors"
	"os"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// onOwnThread runs fn on a thread that ends with the call, so that fn may give it descriptors or a
// directory of its own. It never uses the first thread of the process, which cannot end and whose
// state /proc/self shows.
func onOwnThread(fn func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == os.Getpid() {
			done <- onOwnThread(fn) // fn needs a thread other than the first
			runtime.UnlockOSThread()
			return
		}
		done <- fn() // never unlocked: the thread ends with the goroutine
	}()
	return <-done
}

// OnOwnTable runs fn on a thread with a descriptor table of its own, to which RLIMIT_NOFILE applies
// separately. Of our descriptors the table has keep, the standard streams, and those that may be the poller
// of the Go runtime, which any thread can come to use. What fn leaves open there is closed.
//
// Expected errors: those of unshare(2), of reading /proc, and of fn.
func OnOwnTable(keep int, fn func() error) error {
	time.Sleep(time.Nanosecond) // the first timer opens the poller
	return onOwnThread(func() error {
		if err := unix.Unshare(unix.CLONE_FILES); err != nil {
			return wrap("unshare", 0, err)
		}
		poller := func(fd int) bool {
			link, err := os.Readlink("/proc/thread-self/fd/" + strconv.Itoa(fd))
			return err == nil && (link == "anon_inode:[eventpoll]" || link == "anon_inode:[eventfd]")
		}
		if err := closeExcept(func(fd int) bool { return fd <= 2 || fd == keep || poller(fd) }); err != nil {
			return err
		}
		return errors.Join(fn(), closeExcept(poller))
	})
}

// closeExcept closes descriptors of the calling thread.
func closeExcept(stays func(fd int) bool) error {
	dir, err := unix.Open("/proc/thread-self/fd", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return wrap("open /proc/thread-self/fd", 0, err)
	}
	defer unix.Close(dir)
	for buf := make([]byte, 8<<10); ; {
		n, err := unix.ReadDirent(dir, buf)
		if n <= 0 {
			return wrap("read /proc/thread-self/fd", 0, err)
		}
		_, _, names := unix.ParseDirent(buf[:n], -1, nil)
		for _, name := range names {
			if fd, err := strconv.Atoi(name); err == nil && fd != dir && !stays(fd) {
				_ = unix.Close(fd) // a duplicate
			}
		}
	}
}
