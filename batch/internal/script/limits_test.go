package script_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/slurmtest"
	"github.com/lampause/lampause/test/tier"
)

// TestEndsOfJobs covers jobs that reach their limits, fail or are refused, and what their logs have then.
func TestEndsOfJobs(t *testing.T) {
	tier.Site(t)
	stories := slurmtest.Sample(t, 3,
		story("max-runs", maxRuns), story("max-time", maxTime), onTwoNodes(story("nodes-max-time", maxTime)),
		story("failure", failure), onTwoNodes(story("nodes-failure", failure)), story("failure-requeued", failureRequeued),
		story("shared-log", sharedLog), onTwoNodes(story("nodes-shared-log", sharedLog)), story("refused-log", refusedLog), story("no-requeue", noRequeue),
		onTwoNodes(story("nodes-stop-at-once", stopsAtItsCheckpoint)), story("rescued-by-a-trap", rescuedByATrap), story("stored-in-a-trap", storedInATrap),
		onTwoNodes(story("nodes-stored-in-a-trap", storedInATrap)), onTwoNodes(story("nodes-rescued-by-a-trap", rescuedByATrap)))
	run(t, slurmtest.StartSite(t, 6, "KillWait=60"), stories...)
}

// hold stores a job with the body waiting, and keeps it in the queue.
func (s site) hold(id string) {
	s.t.Helper()
	s.AwaitText("out", "before", limit)
	s.Control("requeuehold", id)
	s.Await(id, limit, "PENDING")
}

// continueAs resumes a job in a new one.
func (s site) continueAs(id, text string, options ...string) string {
	s.t.Helper()
	return s.SubmitBy([]string{"env", "LAM_BATCH_JOB=slurm-lam-" + id, "lam", "sbatch", "--output=out", slurmtest.On(s.Nodes)}, text, options...)
}

func (s site) fails(id, code, text string) {
	s.t.Helper()
	if job := s.Await(id, limit, "FAILED"); job["ExitCode"] != code+":0" || !strings.Contains(s.raw("out"), text) {
		s.t.Errorf("exit code %s, want %s and %q", job["ExitCode"], code, text)
	}
}

func maxRuns(s site) {
	id := s.submit("#!/bin/sh\necho before\nsleep 1000\n", "--time=1", "--lam-margin=50s", "--lam-max-runs=2")
	s.fails(id, "75", "--lam-max-runs=2")
	if n := strings.Count(s.raw("out"), "did nothing"); n != 1 || s.Job(id)["Restarts"] != "1" {
		s.t.Errorf("%d idle runs, %s requeues", n, s.Job(id)["Restarts"])
	}
	s.want("out", "before\n")
}

func maxTime(s site) {
	const text = "#!/bin/sh\n" + waiting
	id := s.submit(text, "--lam-max-time=15s")
	s.fails(id, "75", "it is stored")
	s.resumes(s.continueAs(id, text, "--lam-max-time=5m"))
	s.want("out", "before\nafter\n")
	s.AwaitText("out", "wall clock jumps by", limit)
}

// fragile fails until it is mended. It prints the number of the run in which it has started.
const fragile = "#!/bin/sh\necho run ${SLURM_RESTART_COUNT:-0}\n" + waiting + "echo once >>result\n[ -e $PWD.mended ] || exit 3\n"

func (s site) failAfterCheckpoint() string {
	id := s.submit(fragile)
	s.hold(id)
	s.release()
	s.Control("release", id)
	s.fails(id, "3", "is kept until")
	s.write("../"+filepath.Base(s.Dir)+".mended", "")
	return id
}

func failure(s site) {
	s.resumes(s.continueAs(s.failAfterCheckpoint(), fragile))
	s.want("out", "run 0\nbefore\nafter\n")
	s.want("result", "once\n")
}

// failureRequeued: as under sbatch, the script starts again on the files that it has left.
func failureRequeued(s site) {
	id := s.failAfterCheckpoint()
	s.Control("requeue", id)
	s.ends(id, "COMPLETED")
	s.want("out", "run 2\nbefore\nafter\n")
	s.want("result", "once\nonce\n")
}

func sharedLog(s site) {
	id := s.submit("#!/bin/sh\n"+waiting, "--open-mode=append")
	s.hold(id)
	s.Await(s.Submit("#!/bin/sh\necho other\n", "--output=out", "--open-mode=append"), limit, "COMPLETED")
	s.Control("release", id)
	s.resumes(id)
	s.want("out", "before\nother\nafter\n")
}

func refusedLog(s site) {
	const text = "#!/bin/sh\nexec 3<>state; echo own >&3\n" + waiting
	id := s.submit(text)
	s.hold(id)
	s.write("state", "changed")
	s.Control("release", id)
	s.fails(id, "65", "before\n")
	s.resumes(s.continueAs(id, text, "--keep-changed"))
	s.want("out", "before\nafter\n")
}

// stopsAtItsCheckpoint: what no rollback undoes is not repeated after a requeue.
func stopsAtItsCheckpoint(s site) {
	id := s.submit("#!/bin/bash\necho before\nuntil [ -e $PWD.go ]; do ((++i)); echo $i | tee -a sent >>out; sleep 0.05; done\nseq $i >all\n", "--files-exempt=sent")
	s.hold(id)
	s.Control("release", id)
	s.resumes(id)
	s.want("sent", s.raw("all"))
	s.want("out", "before\n"+s.raw("all"))
}

// rescuedByATrap: what the trap has removed beside the job's directory comes back with the checkpoint.
func rescuedByATrap(s site) {
	const text = "#!/bin/sh\nmkdir $PWD.work\ntrap 'cp $PWD.work/result .; rm -r $PWD.work' EXIT\necho 42 >$PWD.work/result\n" + waiting +
		"[ -e $PWD.mended ] || exit 3\necho 43 >>$PWD.work/result\n"
	id := s.submit(text)
	s.hold(id)
	s.release()
	s.Control("release", id)
	s.fails(id, "3", "is kept until")
	s.want("result", "42\n")
	s.shell("touch $PWD.mended")
	s.resumes(s.continueAs(id, text))
	s.want("result", "42\n43\n")
}

// storedInATrap: the newest checkpoint is from after the failure.
func storedInATrap(s site) {
	const text = "#!/bin/sh\n" + waiting + "[ -e $PWD.mended ] || { echo failing; until [ -e $PWD.mended ]; do sleep 0.2; done; exit 3; }\n"
	id := s.submit(text)
	s.hold(id)
	s.release()
	s.Control("release", id)
	s.AwaitText("out", "failing", limit)
	s.hold(id)
	s.write("../"+filepath.Base(s.Dir)+".mended", "")
	s.Control("release", id)
	s.fails(id, "3", "is kept until")
	s.fails(s.continueAs(id, text), "3", "the one before")
	s.resumes(s.continueAs(id, text))
	s.want("out", "before\nafter\n")
}

func noRequeue(s site) {
	s.ends(s.Submit("#!/bin/sh\neval \"$(lam protect)\"\n", "--no-requeue", "--output=out"), "COMPLETED")
	s.AwaitText("out", "--no-requeue is overridden", limit)
}
