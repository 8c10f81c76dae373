package schedulers

import (
	"testing"

	"github.com/lampause/lampause/test/tier"
)

// failsUntilMended is the body of a job that fails after a checkpoint, unless the second gate is open.
const failsUntilMended = `echo "start $INPUT" >>rows; until [ -e "$GATES/open1" ]; do sleep 0.2; done; [ -e "$GATES/open2" ] && echo "end $INPUT" >>rows`

// fail lets such a job fail.
func (s *story) fail() {
	s.Helper()
	s.until("[ -e rows ] && find .lam -name COMMITTED -newer rows | grep .")
	s.open(1)
}

// TestIdentityUnderPBS resumes a job by hand, and then sets the server up anew.
func TestIdentityUnderPBS(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	newPBS(t).tell(t, map[string]func(*story){"story": func(s *story) {
		s.script(pbsHead, `eval "$(lam protect --lam-interval=1s)"`, `cd "$PBS_O_WORKDIR"`, failsUntilMended)
		s.id = s.sh("qsub -v INPUT=old job.sh")
		s.fail()
		s.pbsEnd()
		next := s.sh("qsub -h -v LAM_BATCH_JOB=job-" + s.id + " job.sh")
		s.wantOutput("lam clean --remove", "kept: job "+next+" is queued")
		s.sh("rm ../state/*.json ../state/count")
		s.wantOutput("PBS_SERVER=other lam clean --remove", "kept: it is unknown whether")
		s.open(2)
		s.want("number", s.sh("qsub -v INPUT=new job.sh"), s.id)
		s.pbsEnd()
		s.want("rows", s.text("rows"), "start old\nstart new\nend new\n")
		s.wantOutput("cd /; lam clean --remove", s.id+".old-1 ", "removed")
		s.wantClean()
	}})
}

// TestIdentityUnderGridEngine is the same story on a real server.
func TestIdentityUnderGridEngine(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	newGridEngine(t, "ENABLE_ADDGRP_KILL=true").tell(t, map[string]func(*story){"story": func(s *story) {
		s.script(`eval "$(lam protect --lam-interval=1s)"`, failsUntilMended)
		s.qsub("-q main -v LAM_BATCH_INDEX=$HOME/.local/state/lam/batch.lam,INPUT=old job.sh")
		s.fail()
		s.gridEnd()
		s.qsub("-q main -h -v LAM_BATCH_JOB=job-1 job.sh")
		s.wantOutput("lam clean --remove", "kept: job 2 is queued")
		s.host.asRoot(s.T, "bash", "-ec", `cd "$SGE_ROOT"; packages=$(realpath bin/*/../../..)
for pid in $(cat qmaster/qmaster.pid execd/*/execd.pid); do kill -9 $pid; done
cd ..; rm -r "$SGE_ROOT"; bash testdata/gridengine.sh "$packages" none`)
		s.open(2)
		s.qsub("-q main -v LAM_BATCH_INDEX=$HOME/.local/state/lam/batch.lam,INPUT=new job.sh")
		s.want("number", s.id, "1")
		s.gridEnd()
		s.want("rows", s.text("rows"), "start old\nstart new\nend new\n")
		s.wantOutput("cd /; lam clean --remove", "1.old-1 ", "removed")
		s.wantClean()
	}})
}
