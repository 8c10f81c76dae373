package script_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestWithoutJournal covers --files truncate, on one node and on several.
func TestWithoutJournal(t *testing.T) {
	tier.Site(t)
	loses := story("loses-node", recoversWithoutJournal)
	loses.Nodes = 3
	run(t, slurmtest.StartSite(t, 4, "KillWait=60"), slurmtest.Sample(t, 2,
		story("stop", stopsInOrder), onTwoNodes(story("nodes-stop", stopsInOrder)), story("srun", srunWithoutJournal),
		onTwoNodes(story("nodes-srun", srunWithoutJournal)), story("failure", failsWithoutJournal), onTwoNodes(story("nodes-failure", failsWithoutJournal)),
		onTwoNodes(story("name", func(s site) { keepsNameWith(s, "--files=truncate") })), loses)...)
}

// untraced is waiting in a script that updates a file, and shows its tracer in both runs.
const untraced = "#!/bin/bash\ntrap : USR1; exec 3<>data; echo 1 >&3; grep TracerPid /proc/$$/status\n" + waiting +
	"echo 2 >&3; cat data; grep TracerPid /proc/$$/status\n"

// wantUntraced checks the output of untraced, which must have no tracer in its first run. Its trap gets it one
// wherever calls are intercepted for another reason than the journal, as for the addresses of several nodes or the
// times of a restarted program.
func (s site) wantUntraced() {
	s.t.Helper()
	tracers := regexp.MustCompile(`TracerPid:\t\d+\n`).FindAllString(s.raw("out"), -1)
	if len(tracers) != 2 {
		s.t.Fatalf("out: %s", s.raw("out"))
	}
	if len(s.Nodes) <= 1 {
		tracers[0] = "TracerPid:\t0\n"
	}
	s.want("out", tracers[0]+"before\nafter\n1\n2\n"+tracers[1])
}

func stopsInOrder(s site) {
	id := s.submit(untraced, "--files", "truncate")
	s.abandon(id, "out", "before")
	if left := strings.Join(s.look(id).Left, " "); strings.Contains(left, ".lampause-") {
		s.t.Errorf("a journal: %s", left)
	}
	s.resumes(s.resume(id))
	s.wantUntraced()
}

func srunWithoutJournal(s site) {
	s.write("program", untraced)
	id := s.Submit("#!/bin/bash\nlam srun --files truncate --ntasks-per-node=1 sh -c '[ $SLURM_PROCID != 0 ] || ./program'\n", "--output=out", slurmtest.On(s.Nodes))
	s.AwaitText("out", "before", limit)
	s.Until(id, limit, "recorded", func(map[string]string) bool { return strings.Contains(s.shell("lam job "+id), "\nRuns") })
	s.Control("requeue", id)
	s.Until(id, limit, "resumed", func(map[string]string) bool { return strings.Contains(s.raw("out"), "from checkpoint") })
	s.release()
	s.Await(id, limit, "COMPLETED")
	s.wantUntraced()
}

func failsWithoutJournal(s site) {
	id := s.submit("#!/bin/bash\n"+waiting+"[ -e $PWD.mended ]\n", "--files=truncate", "--lam-interval=1s")
	s.Until(id, limit, "protected", func(map[string]string) bool { return s.look(id).Protected == "YES" })
	s.release()
	s.Await(id, limit, "FAILED")
	s.says("touch $PWD.mended", "exit 0")
	s.endsInDoubt(s.resume(id))
}

func recoversWithoutJournal(s site) {
	id := s.submit(untraced, "--files=truncate", "--lam-spares=1", "--lam-interval=1s")
	s.Until(id, limit, "protected", func(map[string]string) bool { return s.look(id).Protected == "YES" })
	s.PowerOff(s.Nodes[1])
	s.AwaitText("out", "recover", limit)
	s.release()
	s.endsInDoubt(id)
}

func (s site) endsInDoubt(id string) {
	s.t.Helper()
	if code := s.Await(id, limit, "FAILED")["ExitCode"]; code != "70:0" {
		s.t.Errorf("exit code %s", code)
	}
	s.says("cat out", "had run past checkpoint .* --files truncate keeps no journal.* --files undo")
}
