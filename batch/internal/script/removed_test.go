package script_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestCheckpointsRemoved has users and lam clean remove the checkpoints of living jobs.
func TestCheckpointsRemoved(t *testing.T) {
	tier.Site(t)
	stories := slurmtest.Sample(t, 3,
		story("running", removedWhileRunning(".lam")), onTwoNodes(story("nodes-running", removedWhileRunning(".lam"))),
		story("images", removedWhileRunning(".lam/*/script/[0-9]*")), onTwoNodes(story("nodes-images", removedWhileRunning(".lam/*/script/cluster"))),
		story("script", removedWhileRunning(".lam/*/script/files")), story("srun", removedUnderSrun),
		story("queued", removedWhileQueued(".lam", "LAM_BATCH_FILES=truncate")), story("queued-unlisted", removedWhileQueued(".lam", "LAM_BATCH_INDEX=/proc/none")),
		story("queued-images", removedWhileQueued(".lam/*/script/[0-9]*")), onTwoNodes(story("nodes-queued", removedWhileQueued(".lam/*/script/cluster"))),
		story("by-hand", cleanedBeforeResume), story("sweep", sweptBeforeResume))
	run(t, slurmtest.StartSite(t, 3, "KillWait=60"), stories...)
}

const rows = "echo 1 >>rows\n" + waiting + "echo 2 >>rows\n"

func (s site) awaitCheckpoint(id string) {
	s.t.Helper()
	s.Until(id, limit, "protected", func(map[string]string) bool { return s.look(id).Protected == "YES" })
}

func (s site) unhold(id string) {
	s.t.Helper()
	s.Control("release", id)
	s.Control("update", "JobId="+id, "StartTime=now+2")
}

// remove removes files of a running job, and waits until the job is protected again.
func (s site) remove(id, pattern string) {
	s.t.Helper()
	s.awaitCheckpoint(id)
	s.shell("rm -rf " + pattern)
	s.AwaitText("out", "makes that directory again", limit)
	s.awaitCheckpoint(id)
}

func removedWhileRunning(pattern string) func(site) {
	return func(s site) {
		id := s.submit("#!/bin/bash\necho 0 >>rows; echo first\nuntil [ -e $PWD.step ]; do sleep 0.2; done\nsrun -N1 -n1 squeue -h -j $SLURM_JOB_ID -o %T\n"+
			rows+"srun -N1 -n1 head -n1 $0\n", "--lam-interval=3s")
		s.AwaitText("out", "first", limit)
		s.remove(id, pattern)
		s.shell("touch $PWD.step")
		s.abandon(id, "out", "before")
		s.resumes(s.resume(id))
		s.want("out", "first\nRUNNING\nbefore\nafter\n#!/bin/bash\n")
		s.want("rows", "0\n1\n2\n")
	}
}

// removedUnderSrun needs the record of a finished step, and the history of the lines that the script repeats.
func removedUnderSrun(s site) {
	s.write("program", "#!/bin/bash\n"+rows)
	id := s.SubmitBy([]string{"sbatch", "--output=out", slurmtest.On(s.Nodes)},
		"#!/bin/bash\necho head >rows\nlam srun sh -c 'echo 0 | tee -a rows' >first\nlam srun --lam-interval=2s ./program\n")
	s.AwaitText("out", "before", limit)
	s.remove(id, ".lam")
	s.hold(id)
	s.release()
	s.unhold(id)
	s.Await(id, limit, "COMPLETED")
	s.want("out", "before\nafter\n")
	s.want("first", "0\n")
	s.want("rows", "head\n0\n1\n2\n")
}

func removedWhileQueued(pattern string, variables ...string) func(site) {
	return func(s site) {
		id := s.SubmitBy(slices.Concat([]string{"env"}, variables, []string{"lam", "sbatch", "--output=out", slurmtest.On(s.Nodes)}), "#!/bin/bash\n"+rows)
		s.AwaitText("out", "before", limit)
		s.Until(id, limit, "recorded", func(map[string]string) bool { return strings.Contains(s.shell("lam job "+id), "\nRuns") })
		s.hold(id)
		s.says("rm -r "+pattern, "exit 0")
		s.release()
		s.unhold(id)
		s.Await(id, limit, "FAILED")
		s.says("cat out; scontrol show job "+id, "were removed", "ExitCode=65:0")
		s.want("rows", "1\n")
	}
}

// cleanedBeforeResume has a job of plain sbatch, whose variables Slurm does not show.
func cleanedBeforeResume(s site) {
	s.write("job", "#!/bin/bash\n#SBATCH --output=out "+slurmtest.On(s.Nodes)+"\neval \"$(lam protect)\"\n"+rows)
	id := s.SubmitBy([]string{"sbatch"}, "", "job")
	s.abandon(id, "out", "before")
	s.release()
	next := s.SubmitBy([]string{"env", "LAM_BATCH_JOB=slurm-lam-" + id, "sbatch", "--hold"}, "", "job")
	s.says("lam clean --remove "+id, "removed")
	s.Control("release", next)
	s.Await(next, limit, "FAILED")
	s.want("rows", "1\n")
	s.ends(s.SubmitBy([]string{"env", "LAM_BATCH_JOB=slurm-lam-" + id, "lam", "sbatch", "--start-afresh"}, "", "job"), "COMPLETED")
	s.want("rows", "1\n1\n2\n")
}

// sweptBeforeResume has another job start after the end of --lam-keep, while the job that resumes waits.
func sweptBeforeResume(s site) {
	text := "#!/bin/bash\n" + rows + "[ -e $PWD.mended ]\n"
	id := s.submit(text, "--lam-interval=2s", "--lam-keep=1ms")
	s.awaitCheckpoint(id)
	s.release()
	s.Await(id, limit, "FAILED")
	next := s.SubmitBy([]string{"env", "LAM_BATCH_JOB=slurm-lam-" + id, "lam", "sbatch", "--hold", "--output=out", slurmtest.On(s.Nodes)}, text)
	s.Await(s.submit("#!/bin/sh\n", "--output=/dev/null"), limit, "COMPLETED")
	s.shell("touch $PWD.mended")
	s.Control("release", next)
	s.ends(next, "COMPLETED")
	s.want("rows", "1\n2\n")
}
