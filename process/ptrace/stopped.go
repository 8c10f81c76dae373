package ptrace

import (
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// stopSignal returns the signal that leaves the process stopped. The parent sees which signal it
// was, so StopBy is used if it is certain to work: the process has the default action for it, and
// its group is not orphaned. An ancestor in another group of the session proves the latter.
// Source: signal(7), setpgid(2).
func (f *Frozen) stopSignal() unix.Signal {
	if f.StopBy != unix.SIGTSTP && f.StopBy != unix.SIGTTIN && f.StopBy != unix.SIGTTOU {
		return unix.SIGSTOP
	}
	st, err := procfs.ReadStatus(f.PID)
	if err != nil || (st.SigIgn|st.SigCgt|f.Leader().SigMask)>>(f.StopBy-1)&1 != 0 {
		return unix.SIGSTOP
	}
	own, err := procfs.ReadStat(f.PID)
	for at := own; err == nil && at.PPid > 1; {
		if at, err = procfs.ReadStat(at.PPid); err != nil || at.Session != own.Session {
			break
		}
		if at.PGrp != own.PGrp {
			return f.StopBy
		}
	}
	return unix.SIGSTOP
}
