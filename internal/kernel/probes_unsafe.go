package kernel

import (
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// probeCloneSetTID passes a list of ids that cannot be read. Kernels that have clone3 but no
// set_tid answer E2BIG.
func probeCloneSetTID() error {
	const flags, setTID, setTIDSize = 0, 8, 9                              // words of struct clone_args
	args := [10]uint64{flags: unix.CLONE_THREAD, setTID: 1, setTIDSize: 1} // the flag is invalid on its own
	if _, _, errno := unix.Syscall(unix.SYS_CLONE3, uintptr(unsafe.Pointer(&args)), unsafe.Sizeof(args), 0); errno != unix.EFAULT {
		return errno
	}
	return nil
}

func probeSeccompTrace() error {
	action := uint32(unix.SECCOMP_RET_TRACE)
	return errorOf(unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_GET_ACTION_AVAIL, 0, uintptr(unsafe.Pointer(&action))))
}

func probePagemapScan() error {
	fd, err := New(nil).UffdOpen()
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if err := ioctlPtr(fd, uffdioAPI, unsafe.Pointer(&uffdioAPIArg{api: uffdAPI, features: uffdFeatureWPAsync})); err != nil {
		return err
	}
	pagemap, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return err
	}
	defer pagemap.Close()
	return answers(unix.EFAULT, unix.SYS_IOCTL, pagemap.Fd(), pagemapScanIoctl, 0)
}
