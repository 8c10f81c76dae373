package kernel

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// Quota is struct if_dqblk of linux/quota.h. A limit of 0 is none.
type Quota struct {
	BlocksHard, BlocksSoft uint64 // KiB
	Bytes                  uint64 // in use
	FilesHard, FilesSoft   uint64
	Files                  uint64 // in use
	BlocksDue, FilesDue    uint64 // when the soft limit becomes hard, in seconds since 1970
	_                      uint64
}

// QuotaOf returns the quota of a user (kind 0) or of a group (kind 1) on the file system of fd.
//
// Expected errors: unix.ESRCH when such quotas are off; ENOSYS when the file system has none
// that the kernel knows of, and before Linux 5.14; EPERM for those of others.
// Source: Q_GETQUOTA, quotactl_fd(2).
func QuotaOf(fd int, kind, id uint32) (q Quota, err error) {
	if QuotactlFD.Disabled() {
		return q, unix.ENOSYS
	}
	const get = 0x800007 << 8
	err = errorOf(unix.Syscall6(unix.SYS_QUOTACTL_FD, uintptr(fd), uintptr(get|kind), uintptr(id), uintptr(unsafe.Pointer(&q)), 0, 0))
	return q, err
}
