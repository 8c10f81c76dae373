package schedulers

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lampause/lampause/test/tier"
)

const pbsHead = "#!/bin/bash\n#PBS -l select=1:ncpus=1:mem=1gb,walltime=00:10:00 -o out -e err -V"

// pbsEnd waits until no job of the story is left, and returns the attributes of all.
func (s *story) pbsEnd() (jobs []map[string]any) {
	s.Helper()
	s.await("the end of the chain", func() bool {
		known := len(jobs) // a job may submit another and end between the listing and the reading
		jobs = nil
		for _, text := range read(s.host.dir + "/state/*.json") {
			var attrs map[string]any
			if must(s.T, json.Unmarshal([]byte(text), &attrs)); strings.Contains(text, "PBS_O_WORKDIR="+s.dir+",") {
				jobs = append(jobs, attrs)
			}
		}
		return len(jobs) == known && !slices.ContainsFunc(jobs, func(attrs map[string]any) bool { return attrs["job_state"] != "F" })
	})
	return jobs
}

// wantChain checks that one job has ended as work.sh does, and at least so many others have handed over.
func (s *story) wantChain(jobs []map[string]any, handovers int) {
	s.Helper()
	codes := map[any]int{}
	for _, attrs := range jobs {
		codes[attrs["Exit_status"]]++
	}
	if len(codes) != 2 || codes[3.0] != 1 || codes[75.0] < handovers {
		s.Errorf("jobs by exit status: %v", codes)
	}
}

func newPBS(t *testing.T) *host {
	h := newHost(t, "")
	h.startStandIn(t, "pbs.py", "qsub qstat qselect qdel qalter") // without pbs_tmrsh, as Torque
	return h
}

// TestPBSStandIn does not run PBS, but testdata/pbs.py.
func TestPBSStandIn(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	newPBS(t).tell(t, map[string]func(*story){
		"first-line": func(s *story) {
			s.script(pbsHead, `eval "$(lam protect `+shortRuns+`)"`, `cd "$PBS_O_WORKDIR"`, "BODY")
			s.sh("qsub -A 'my account' -l licence=2 job.sh; echo edited >job.sh")
			s.interrupt("", 1, 2)
			jobs := s.pbsEnd()
			s.wantChain(jobs, 2)
			for _, a := range jobs {
				s.want("attributes", fmt.Sprintln(a["Job_Name"], a["Account_Name"], a["Resource_List.licence"], a["Resource_List.select"]),
					"job.sh my account 2 1:ncpus=1:mem=1gb\n")
			}
			s.wantResults("", "")
			s.wantKept()
		},
		"two-calls": func(s *story) { // side by side, with one successor
			s.script(pbsHead, `cd "$PBS_O_WORKDIR"; echo before`,
				"lam batch "+shortRuns+` sh -c 'until [ -e $GATES/open2 ]; do sleep 0.2; done' >/dev/null 2>&1 &`,
				"lam batch "+shortRuns+" bash work.sh", "s=$?; wait; echo after | tee -a ends; exit $s")
			s.sh("qsub job.sh")
			s.interrupt("", 1, 2)
			s.wantChain(s.pbsEnd(), 1)
			s.wantResults("before\n", "after\n")
			s.want("ends", s.text("ends"), "after\n")
			s.script(pbsHead, `eval "$(lam protect)"`) // it sweeps
			s.sh("qsub job.sh")
			s.pbsEnd()
			s.wantClean()
		},
		"several-nodes": func(s *story) {
			s.script(pbsHead, `eval "$(lam protect)"`, `cat "$PBS_NODEFILE"`)
			s.sh("qsub -l select=2 job.sh")
			s.pbsEnd()
			s.want("out", s.text("out"), "")
			s.wantMessage("this job has 2 nodes, of which only one can be protected (this PBS has no pbs_tmrsh)")
			s.sh("LAM_BATCH_ONE_NODE=true qsub -l select=2 job.sh")
			s.pbsEnd()
			s.want("out", s.text("out"), "n1\nn1\n")
			s.script(pbsHead, `lam batch cat /dev/null`)
			s.sh("qsub -l select=2 job.sh")
			s.pbsEnd()
			s.wantMessage("this job has 2 nodes, but only processes on n1 are protected")
		},
		"qdel": func(s *story) {
			s.script(pbsHead, `cd "$PBS_O_WORKDIR"`, "lam batch --lam-interval=2s bash work.sh")
			s.id = s.sh("qsub job.sh")
			s.passCheckpoint()
			s.sh("qdel " + s.id)
			s.want("jobs", fmt.Sprint(len(s.pbsEnd())), "1")
			s.open(2)
			s.sh("qsub -v LAM_BATCH_JOB=job-" + s.id + " job.sh")
			s.pbsEnd()
			s.wantResults("", "")
		},
		"follow-up": func(s *story) { // it inherits the variables of a protected script, and of a successor
			s.script(pbsHead, `eval "$(lam protect `+shortRuns+`)"`, `cd "$PBS_O_WORKDIR"`,
				`[ "$SECOND" ] || SECOND=1 LAM_PBS_CHAIN=job-0.server exec qsub -V job.sh`, "BODY")
			s.sh("qsub -o first.out -e first.err job.sh")
			s.interrupt("", 1)
			s.pbsEnd()
			s.wantResults("", "")
		},
		"lost-ledger": func(s *story) {
			s.script(pbsHead, `eval "$(lam protect)"`, "echo started")
			s.sh("qsub -v LAM_PBS_CHAIN=job-0.server job.sh")
			s.pbsEnd()
			s.want("out", s.text("out"), "")
			s.wantMessage("cannot continue job-0.server")
		},
		"array": func(s *story) {
			s.script(pbsHead, "#PBS -J 1-2 -o ^array_index^/out -e ^array_index^/err", `cd "$PBS_O_WORKDIR/$PBS_ARRAY_INDEX"`,
				"lam batch "+shortRuns+" bash ../work.sh")
			s.sh("mkdir 1 2; qsub job.sh")
			s.until("[ -e 1/err -a -e 2/err ]")
			s.open(1, 2)
			s.pbsEnd()
			for _, task := range []string{"/1", "/2"} {
				one := *s
				one.dir += task
				one.wantResults("", "")
			}
		},
	})
}

// pbsStories are told on a cluster, which may be a real one.
func pbsStories() map[string]func(job) {
	// afterOK returns the id of a job that waits for the success of one that reaches its walltime.
	afterOK := func(j job, flags string) string {
		j.write(batchScript{body: waitAtGate + "echo whole >result"}, "")
		j.id = j.submit("lam qsub --lam-margin=592s "+flags, "")
		next := j.sh(`echo 'cd $PBS_O_WORKDIR; cp result seen' >next.sh; qsub -o /dev/null -e /dev/null -W depend=afterok:` + j.id + " next.sh")
		j.interrupt("", 1)
		j.awaitGone(next)
		j.want("state", j.awaitEnd(), "DONE")
		return next
	}
	return map[string]func(job){
		"afterok": func(j job) {
			next := afterOK(j, "")
			j.wantMessage("PBS deletes the jobs that wait for this one (" + next + ")")
			j.want("what the dependent job saw", j.text("seen"), "")
		},
		"exit-zero": func(j job) {
			afterOK(j, "--lam-exit-zero")
			j.want("what the dependent job saw", j.text("seen"), "whole\n")
		},
		"sandbox": func(j job) {
			j.script("#!/bin/bash", "#PBS "+j.c.options, "echo kept >scratch", waitAtGate, "cat scratch $PBS_JOBDIR/scratch; wc -l <$PBS_NODEFILE")
			j.id = j.submit("lam qsub --lam-margin=592s -W sandbox=PRIVATE", "")
			j.interrupt("", 1)
			j.want("state", j.awaitEnd(), "DONE")
			j.want("out", j.text("out"), "kept\nkept\n1\n")
		},
		"sandbox-on-nodes": func(j job) {
			j.write(batchScript{body: "echo started"}, "")
			j.awaitGone(j.submit("lam qsub -W sandbox=PRIVATE", fmt.Sprintf(j.c.nodes, 2, 4)))
			j.want("out", j.text("out"), "")
			j.wantMessage("only one can be protected (with sandbox=PRIVATE")
		},
		"accented": func(j job) { // qsub refuses such a letter in -o
			j.sh("mkdir é")
			j.dir += "/é"
			j.ledger = j.dir + "/.lam/*/*"
			j.sh("printf '%s\\n' '#!/bin/bash' '#PBS " + j.c.options + "' 'echo before' '" + waitAtGate + "' >job.sh")
			j.id = j.submit("lam qsub --lam-margin=592s", "")
			j.interrupt("", 1)
			j.want("state", j.awaitEnd(), "DONE")
			j.want("out", j.text("out"), "before\n")
		},
		"subjob": func(j job) {
			j.write(batchScript{body: waitAtGate}, "")
			j.id = j.submit("lam qsub --lam-interval=1s", j.options(batchScript{array: true}, 0))
			first := strings.Replace(j.id, "[]", "[1]", 1)
			j.until("lam job '" + strings.Split(first, ".")[0] + "' | grep -q RUNNING")
			j.wantOutput("lam jobs", first)
			j.open(1)
			j.want("state", j.awaitEnd(), "DONE")
		},
	}
}
