package shell

import (
	"slices"
	"time"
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
