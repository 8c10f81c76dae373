package scheduler

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lampause/lampause/job"
)

// What becomes of a job after n2, which had its pod 1, was replaced.
func TestReplaced(t *testing.T) {
	const (
		start = "join n1; join n2; join n3 role=spare; submit n=2 ppn=1 files=undo; started; begin; commit epoch=1 n1,n3 n2,n3,n1;"
		lost  = "dead n2; recovered inc=2 wrote=1;"
		doubt = "join n2 boot=2 unsettled=1 ended=1;"
		twice = lost + doubt + "recovered inc=3; dead n3; dead n2#2; join n3 boot=2; recovered inc=6;" // n2 got pod 1 again
		later = "begin inc=2 attempt=2; commit inc=2 epoch=2 n1,n3 n3,n1; collect before=2;"
	)
	for name, c := range map[string]struct{ story, want string }{
		"it stays away":                   {lost, "exit 0, 1 recoveries, away [n2]"},
		"it is switched off":              {"dead n2; off n2; recovered inc=2 wrote=1", "exit 0, 1 recoveries, away []"},
		"it reboots":                      {lost + "join n2 boot=2", "exit 0, 1 recoveries, away []"},
		"it comes back after the end":     {lost + "end;" + doubt, "exit 0, 1 recoveries, away [n2]"},
		"a doubt is cured":                {lost + doubt + "recovered inc=3", "exit 0, 2 recoveries, away []"},
		"a doubt counts once":             {lost + doubt + "recovered inc=3; join n2 boot=3 unsettled=1", "exit 0, 2 recoveries, away []"},
		"an older lamd has a doubt":       {lost + later + "join n2 boot=2 unsettled=1", "exit 70, 1 recoveries, away []"},
		"a doubt about an earlier build":  {twice + "join n2 boot=3 unsettled=1 ended=1", "exit 0, 3 recoveries, away []"},
		"a doubt about the later one":     {twice + "join n2 boot=3 unsettled=1 ended=2", "exit 70, 3 recoveries, away []"},
		"a doubt during the recovery":     {"dead n2;" + doubt + "recovered inc=3 wrote=1", "exit 0, 1 recoveries, away []"},
		"no cure, and then no files":      {"begin attempt=2; dead n2;" + doubt + "recovered inc=2", "exit 0, 1 recoveries, away []"},
		"no cure, and then files":         {"begin attempt=2; dead n2;" + doubt + "recover inc=2 why=redo; recovered inc=3 wrote=1", "exit 70, 1 recoveries, away []"},
		"the cure leaves a file":          {lost + doubt + "recover inc=3 why=redo; recovered inc=4 note=file x", "exit 70, 2 recoveries, away []"},
		"the epoch is gone":               {lost + later + doubt, "exit 70, 1 recoveries, away []"},
		"it had begun a later journal":    {"begin attempt=2;" + lost + doubt, "exit 70, 1 recoveries, away []"},
		"it may have been in a playback":  {"recover pods=0; dead n2; recovered inc=3 wrote=1;" + doubt, "exit 70, 1 recoveries, away []"},
		"a doubt about another pod":       {lost + later + "join n2 boot=2 unsettled=0", "exit 0, 1 recoveries, away []"},
		"the job writes no files":         {"dead n2; recovered inc=2;" + later + doubt, "exit 0, 1 recoveries, away []"},
		"the last look fails":             {lost + "join n2 boot=2; overrun n1 inc=2 epoch=0 unread=EIO", "exit 70, 1 recoveries, away []"},
		"it fails, and no node was lost":  {"recover pods=1; recovered inc=2 wrote=1; overrun n1 inc=2 epoch=0 unread=EIO", "exit 0, 1 recoveries, away []"},
		"it fails, and nothing is stored": {"dead n2; recovered inc=2; overrun n1 inc=2 epoch=0 unread=EIO", "exit 0, 1 recoveries, away []"},
	} {
		var st *State
		for i, line := range strings.Split(start+c.story, ";") {
			if words := strings.Fields(line); len(words) > 0 {
				var acts []Action
				if st, acts = Step(st, uint64(i+1), parse(t, words)); len(acts) > 0 && acts[0].Kind == ActRefuse {
					t.Errorf("%s: %s: %v", name, line, acts[0].Refusal)
				}
			}
		}
		st, _ = Step(st, st.Index+1, Command{End: &End{Job: 1}})
		j := st.Jobs[job.ID(1)]
		if got := fmt.Sprintf("exit %d, %d recoveries, away %v", *j.ExitCode, j.Recoveries, j.Away()); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
