package kernel

import (
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// HoldQueues mounts the POSIX message queues of the caller's IPC namespace outside of
// any file tree, and keeps a descriptor of the mount for the life of the process. Only a
// mount can list queues, and only the init of a namespace has the right to make one.
//
// It is not an error if the kernel has no queues or a sandbox forbids the calls: programs must
// still run there, and a checkpoint refuses the queues that they have open.
//
// Expected errors: ENOMEM, EMFILE.
func HoldQueues() error {
	if !Fsopen.Available() {
		return nil
	}
	_, err := MountDetached("mqueue")
	if err == nil || slices.ContainsFunc([]error{unix.ENODEV, unix.ENOSYS, unix.EPERM, unix.EACCES}, func(no error) bool { return errors.Is(err, no) }) {
		return nil
	}
	return fmt.Errorf("mount POSIX message queues: %w", err)
}

// QueueAttr is struct mq_attr of mq_getattr(3).
type QueueAttr struct {
	Flags, MaxMessages, MaxBytes, Messages int64
	_                                      [4]int64
}

// GetQueueAttr returns the attributes of the queue fd.
func GetQueueAttr(fd int) (a QueueAttr, err error) {
	err = errorOf(unix.Syscall(unix.SYS_MQ_GETSETATTR, uintptr(fd), 0, uintptr(unsafe.Pointer(&a))))
	return a, wrap("mq_getattr", 0, err)
}

// ReceiveQueued takes the first message of the queue fd into buf.
//
// Expected errors: EAGAIN (it is empty, and fd has O_NONBLOCK).
func ReceiveQueued(fd int, buf []byte) (n int, priority uint32, err error) {
	n, err = resultOf(unix.Syscall6(unix.SYS_MQ_TIMEDRECEIVE, uintptr(fd),
		uintptr(unsafe.Pointer(unsafe.SliceData(buf))), uintptr(len(buf)), uintptr(unsafe.Pointer(&priority)), 0, 0))
	return n, priority, wrap("mq_receive", 0, err)
}

// SendQueued adds a message to the queue fd.
//
// Expected errors: EAGAIN (it is full, and fd has O_NONBLOCK).
func SendQueued(fd int, text []byte, priority uint32) error {
	err := errorOf(unix.Syscall6(unix.SYS_MQ_TIMEDSEND, uintptr(fd),
		uintptr(unsafe.Pointer(unsafe.SliceData(text))), uintptr(len(text)), uintptr(priority), 0, 0))
	return wrap("mq_send", 0, err)
}
