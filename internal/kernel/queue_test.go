package kernel

import (
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// TestQueuesMayBeForbidden: where a sandbox forbids the mount, an init starts all the same.
func TestQueuesMayBeForbidden(t *testing.T) {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // for ever: the thread ends with the goroutine, and so does its lack of rights
		var none [2]unix.CapUserData
		err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0])
		if err == nil {
			err = HoldQueues()
		}
		done <- err
	}()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
