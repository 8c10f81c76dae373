package kernel

import "golang.org/x/sys/unix"

// MountDetached returns the root of a file system of some type that is in no file tree. It takes CAP_SYS_ADMIN
// over the caller's mount namespace. Source: fsmount(2).
func MountDetached(fsType string) (fd int, err error) {
	fs, err := unix.Fsopen(fsType, unix.FSOPEN_CLOEXEC)
	if err != nil {
		return -1, err
	}
	defer unix.Close(fs)
	if err := unix.FsconfigCreate(fs); err != nil {
		return -1, err
	}
	return unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, 0)
}
