package kernel

import "golang.org/x/sys/unix"

// SetNextWatch sets the number that the next watch of our inotify descriptor gets. Numbers in use
// are skipped.
//
// Expected errors: *Error with ENOTTY (built without CONFIG_CHECKPOINT_RESTORE).
// Source: INOTIFY_IOC_SETNEXTWD, linux/inotify.h, Linux 4.16.
func (s *Sys) SetNextWatch(fd, wd int) error {
	const setNext = 0x40044900
	return s.do("ioctl inotify_ioc_setnextwd", 0, func() error { return unix.IoctlSetInt(fd, setNext, wd) })
}

// OpenHandle finds a file by its handle on the file system of mount, a descriptor of
// ours. The result is as with O_PATH; the caller closes it.
//
// Expected errors: *Error with EPERM (needs CAP_DAC_READ_SEARCH), ESTALE (no such
// file there). Source: open_by_handle_at(2).
func (s *Sys) OpenHandle(mount int, kind int32, handle string) (int, error) {
	return s.getFD("open_by_handle_at", 0, func() (int, error) {
		return unix.OpenByHandleAt(mount, unix.NewFileHandle(kind, []byte(handle)), unix.O_PATH|unix.O_CLOEXEC)
	})
}
