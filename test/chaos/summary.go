package chaos

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lampause/lampause/job"
)

// Verdict is what the end of a round means.
type Verdict string

// The verdicts; the last four are failures.
const (
	Equal   Verdict = "equal"
	GivenUp Verdict = "given up beyond the promise"
	Warned  Verdict = "warned of an overrun" // a node woke up too late for another rollback, and mpirun said so
	Skipped Verdict = "skipped"              // the machine lacks the program
	Wrong   Verdict = "wrong"
	Hung    Verdict = "hung"
	Lost    Verdict = "lost within the promise"
	Broken  Verdict = "broken off" // a command of the run itself failed, or something was left behind
)

// Failed reports whether the round is one to look into.
func (v Verdict) Failed() bool { return v != Equal && v != GivenUp && v != Warned && v != Skipped }

// End is how a job ended.
type End struct {
	Blows int  // how many hit the job
	Hung  bool // it did not end, or was not protected again, long after the last fault was over
	Code  int  // of mpirun
	Same  bool // output and files are those of the undisturbed run

	Harmed  bool // the files of the outsider, or the result of the second job in the directory, are wrong
	Overrun bool // mpirun has warned of a job.Overrun
}

// Judge compares an end with the promise.
func (p Plan) Judge(e End) Verdict {
	switch {
	case e.Harmed:
		return Wrong
	case e.Hung:
		return Hung
	case e.Code == 0 && e.Same:
		return Equal
	case e.Code == 0:
		return Wrong
	case !p.Promised(e.Blows) && (e.Code == job.ExitNoNodes || e.Code == job.ExitCheckpoint):
		return GivenUp
	case e.Overrun && e.Code == job.ExitInternal && p.stops(e.Blows):
		return Warned
	}
	return Lost
}

// stops reports whether one of the first blows kept a node from stopping its ranks in time, or from
// knowing that it did: a daemon that is held up does not see when a supervisor dies.
func (p Plan) stops(blows int) bool {
	return slices.ContainsFunc(p.Blows[:blows], func(b Blow) bool {
		has := func(k Kind, to Process) bool {
			return slices.ContainsFunc(b.Faults, func(f Fault) bool { return f.Kind == k && f.Process == to })
		}
		return has(Sleep, "") || has(Stop, Supervisor) || has(Stop, PodInit) || has(Stop, Daemon) && has(Kill, Supervisor)
	})
}

// Round is what became of a plan.
type Round struct {
	Plan       Plan
	Verdict    Verdict
	Faults     []Fault // that hit something before the job's end
	Recoveries int
}

// Summary returns the tables of verdicts and faults, and how to replay what failed.
func Summary(rounds []Round, took time.Duration) string {
	verdicts, programs, faults := map[Verdict]int{}, map[string]int{}, map[string]int{}
	var dealt, recoveries int
	var replay strings.Builder
	for _, r := range rounds {
		verdicts[r.Verdict]++
		if r.Verdict != Skipped {
			programs[r.Plan.Program]++
		}
		for _, f := range r.Faults {
			faults[f.Name()]++
		}
		dealt, recoveries = dealt+len(r.Faults), recoveries+r.Recoveries
		if r.Verdict.Failed() {
			fmt.Fprintf(&replay, "\n%s: ./run chaos --seed %d", r.Verdict, r.Plan.Seed)
		}
	}
	head := "| minutes | rounds | faults | recoveries |"
	row := fmt.Sprintf("| %.0f | %d | %d | %d |", took.Minutes(), len(rounds), dealt, recoveries)
	for _, v := range []Verdict{Equal, GivenUp, Warned, Skipped, Wrong, Hung, Lost, Broken} {
		head, row = fmt.Sprintf("%s %s |", head, v), fmt.Sprintf("%s %d |", row, verdicts[v])
	}
	return fmt.Sprintf("%s\n%s|\n%s\n\nPrograms: %s.\n\nFaults: %s.\n%s", head, strings.Repeat("|---", strings.Count(head, "|")-1), row,
		counts(programs), counts(faults), replay.String())
}

func counts(of map[string]int) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(of)) {
		all = append(all, fmt.Sprintf("%s %d", name, of[name]))
	}
	return strings.Join(all, ", ")
}
