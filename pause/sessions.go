package pause

import (
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/proc"
	"github.com/lampause/lampause/pause/internal/tree"
)

// checkProcFiles finds open files in /proc that belong to outside processes: after a restart no process
// has that pid, except init.
func (t *fileTable) checkProcFiles(procs []*tree.Process, obs *tree.Obstacles) error {
	var inner map[string]bool
	hasInit := false // the processes have a pid namespace of their own
	for _, o := range t.files {
		rest, ok := strings.CutPrefix(o.link, "/proc/")
		if !ok || o.stat.Mode&unix.S_IFMT != unix.S_IFREG && o.stat.Mode&unix.S_IFMT != unix.S_IFDIR {
			continue
		}
		pid, below, _ := strings.Cut(rest, "/")
		if _, err := strconv.Atoi(pid); err != nil {
			continue
		}
		if inner == nil {
			inner = map[string]bool{}
			for _, q := range procs {
				st, err := proc.ReadStatus(q.PID)
				if err != nil {
					return err
				}
				inner[strconv.Itoa(st.Inner())], hasInit = true, len(st.NSPid) > 1
			}
		}
		ofInit := hasInit && pid == "1" && !strings.Contains(below, "/") && o.stat.Mode&0o006 == 0o004 // what every init shows to all
		if !inner[pid] && !ofInit {
			obs.Add(o.p, "descriptor %d (%s): a file of a process that is not captured", o.num, o.link)
		}
	}
	return nil
}
