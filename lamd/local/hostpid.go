package local

import "github.com/lampause/lampause/internal/kernel/procfs"

// hostPIDOf finds the child of process parent (a pid of the host, through the
// host's /proc) whose pid in its innermost namespace is inner; 0 when there is
// none. It needs CONFIG_PROC_CHILDREN (proc_pid_task(5)).
func hostPIDOf(parent, inner int) int {
	kids, _ := procfs.Children(parent) // none: it has ended
	for _, pid := range kids {
		if st, err := procfs.ReadStatus(pid); err == nil && st.Inner() == inner {
			return pid
		}
	}
	return 0
}
