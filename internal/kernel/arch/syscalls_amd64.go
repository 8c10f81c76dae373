package arch

import "golang.org/x/sys/unix"

// System calls that newer architectures lack. They are for recognising a program's calls, never for
// making one: a port gives each a distinct number that no call has.
const (
	SysAccess    = unix.SYS_ACCESS
	SysArchPrctl = unix.SYS_ARCH_PRCTL
	SysChmod     = unix.SYS_CHMOD
	SysChown     = unix.SYS_CHOWN
	SysCreat     = unix.SYS_CREAT
	SysDup2      = unix.SYS_DUP2
	SysEpollWait = unix.SYS_EPOLL_WAIT
	SysFork      = unix.SYS_FORK
	SysFutimesat = unix.SYS_FUTIMESAT
	SysLchown    = unix.SYS_LCHOWN
	SysLink      = unix.SYS_LINK
	SysLstat     = unix.SYS_LSTAT
	SysMkdir     = unix.SYS_MKDIR
	SysMknod     = unix.SYS_MKNOD
	SysOpen      = unix.SYS_OPEN
	SysPoll      = unix.SYS_POLL
	SysRename    = unix.SYS_RENAME
	SysRmdir     = unix.SYS_RMDIR
	SysSelect    = unix.SYS_SELECT
	SysStat      = unix.SYS_STAT
	SysSymlink   = unix.SYS_SYMLINK
	SysUnlink    = unix.SYS_UNLINK
	SysUtime     = unix.SYS_UTIME
	SysUtimes    = unix.SYS_UTIMES
	SysVfork     = unix.SYS_VFORK
)
