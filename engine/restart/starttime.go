package restart

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/job"
)

// startTimeNotes warns of parents that may take their restarted children for dead, because they identify
// a process by its pid and its start time. No call sets that time. A time namespace shifts all start
// times and CLOCK_BOOTTIME by one offset, so it cannot give each process its own.
func startTimeNotes(all []image.Process) (notes []job.Note) {
	parents := map[int]bool{}
	for i := range all {
		parents[all[i].PPID] = true
	}
	for i := range all {
		p := &all[i]
		if !parents[p.PID] {
			continue
		}
		for _, n := range job.Notes(job.NoteStartTime, startTimeWarning(p)) {
			if !slices.Contains(notes, n) {
				notes = append(notes, n)
			}
		}
	}
	return notes
}

// startTimeWarning returns "" unless p has loaded a library that is known to compare start times.
func startTimeWarning(p *image.Process) string {
	for _, lib := range []struct{ path, name, instead string }{
		{"/_psutil_linux.", "psutil's is_running()", "Popen.poll(), or a new psutil.Process(pid) each time"},
		{"/ps/libs/ps.so", "ps_is_running()", "a new ps_handle(pid) each time"},
		{"/libjava.so", "ProcessHandle.isAlive()", "Process.waitFor(), or a new ProcessHandle.of(pid) each time"},
	} {
		if slices.ContainsFunc(p.Maps, func(m image.Mapping) bool { return m.File != nil && strings.Contains(m.File.Path, lib.path) }) {
			return fmt.Sprintf("the children of %s have new start times after the restart, so %s takes them for dead; "+
				"if the program relies on that call, check its result, and use %s", p.Comm, lib.name, lib.instead)
		}
	}
	return ""
}
