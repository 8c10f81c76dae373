package carry_test

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/test/formattest"
	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/tier"
)

// updates changes a file in place between its gates, and fails if a journal exists.
const updates = `$LAM bash -c 'exec 3<>data; for g in 1 2; do echo $g >&3; echo $g >>log; gate $g; ! ls -d ../.lampause-* 2>/dev/null || exit; done; cat data'`

func TestOrderlyStopsNeedNoJournal(t *testing.T) {
	tier.Site(t)
	bin := solverTools(t)
	for _, policy := range tier.Names(t, 2, job.FilePolicies()[1:]...) {
		t.Run(policy, func(t *testing.T) {
			j := newSolverJob(t, bin, updates)
			j.lam += " --files " + policy
			j.threeRuns(syscall.SIGTERM)
		})
	}
}

func TestCrashWithoutJournal(t *testing.T) {
	tier.Site(t)
	bin := solverTools(t)
	const again, past = "the job started again, and --files truncate keeps no journal", "had run past checkpoint 1"
	const stop, crash = syscall.SIGTERM, syscall.SIGKILL
	for name, c := range map[string]struct {
		first, second syscall.Signal
		later, said   string
	}{
		"before a checkpoint":    {crash, stop, "--files truncate", again},
		"after a stop":           {stop, crash, "--files truncate", past},
		"started with a journal": {crash, stop, "--files undo", again},
		"resumed with a journal": {stop, crash, "--files undo", "the job keeps --files truncate"},
	} {
		t.Run(name, func(t *testing.T) {
			j := newSolverJob(t, bin, "$LAM solve a 1 b 2")
			lam := j.lam
			j.lam = lam + " --files truncate"
			j.run(1, c.first)
			j.lam = lam + " " + c.later
			j.run(2, c.second)
			j.wantEnd(job.ExitInternal, c.said)
		})
	}
}

// The listener is one more filter, and its tracer attaches to a shell.
func TestWithoutJournalNothingIsIntercepted(t *testing.T) {
	tier.Site(t)
	j := newSolverJob(t, solverTools(t), `set -e
look() { "$@" bash -c 'trap : USR1; echo $(grep -E "^(TracerPid|Seccomp_filters)" /proc/$$/status | cut -f2) $(find . -mindepth 2 | wc -l)'; }
read tracer filters seen < <(look $LAM)
[ $tracer != 0 ]
for way in "$LAM --files seek" "env LAM_FILES=save $LAM" "env LAM_FILES=undo LAM_BATCH_FILES=verify $LAM"; do
	[ "$(look $way)" = "0 $((filters - 1)) $seen" ]
done
[ "$(look env LAM_FILES=seek $LAM --files undo | cut -d' ' -f2)" = $filters ]
$LAM --files none true || echo $?
LAM_FILES=none $LAM true || echo $?`)
	j.wantEnd(0, "not one of undo, truncate, seek, verify, save")
	out, err := os.ReadFile(j.top + "/out")
	formattest.Must(t, err)
	progtest.WantSettled(t, string(out))
	if string(out) != "64\n78\n" || !strings.Contains(j.said.String(), "LAM_FILES: ") {
		t.Errorf("bad values: %q\n%s", out, &j.said)
	}
}
