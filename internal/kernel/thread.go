package kernel

import (
	"os"
	"runtime"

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
