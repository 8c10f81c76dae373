package shell

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Restarted is the script of a command outside of a batch system, where no variable tells which processes belong
// to it. Those of its ancestors do that were started anew for this run.
type Restarted struct{ Script }

// Since returns what was started after a time to call the command.
func (s Script) Since(t time.Time) Restarted {
	s.Callers = slices.DeleteFunc(slices.Clone(s.programs), func(pid int) bool { return ageOf(pid) > time.Since(t) })
	return Restarted{s}
}

// Traps is false: a script that outlives the command is not ending with a run.
func (Restarted) Traps() bool { return false }

// Outputs are those of the command alone, as its callers may have other work.
func (s Restarted) Outputs() map[string]bool { return Script{Command: s.Command}.Outputs() }

// CallersFiles returns what the callers have open for writing and the command has not, such as a workflow tool's log.
func (s Script) CallersFiles() (paths []string) {
	own := Script{Command: s.Command}.Outputs()
	for path := range findOutputs(s.programs) {
		if _, shared := own[path]; !shared {
			paths = append(paths, path)
		}
	}
	return paths
}

// Lineage names the programs above the command, innermost first, in a way that outlasts their pids.
func (s Script) Lineage() (names []string) {
	for _, pid := range slices.Backward(s.programs) {
		if name := nameOf(pid); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// nameOf returns "" for a process that has ended.
func nameOf(pid int) string {
	st, err := procfs.ReadStat(pid)
	if err != nil || st.State == 'Z' {
		return ""
	}
	return fmt.Sprintf("%d-%d@%s", pid, st.StartTicks, host.Name())
}

// Lives reports whether a name of a Lineage is that of a running process of this host.
func Lives(name string) bool {
	number, _, _ := strings.Cut(name, "-")
	pid, err := strconv.Atoi(number)
	return err == nil && nameOf(pid) == name
}

// HasEnded reports whether it is that of a process of this host that has ended.
func HasEnded(name string) bool { return strings.HasSuffix(name, "@"+host.Name()) && !Lives(name) }

// Exists reports whether anything but the command itself was started anew.
func (s Restarted) Exists() bool { return len(s.Callers) > 0 || s.wrote }
