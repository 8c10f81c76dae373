package schedulers

import (
	"strings"
	"testing"

	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

func newGridEngine(t *testing.T, execdParams string) *host {
	packages := software.Debian12.Programs(t, "usr/lib/gridengine/[qs]*", "gridengine-master", "gridengine-exec", "gridengine-client")
	h := newHost(t, packages, packages+"/usr/lib/gridengine")
	h.env = append(h.env, "SGE_ROOT="+h.dir+"/sge", "SGE_QMASTER_PORT=6444", "SGE_EXECD_PORT=6445")
	h.asRoot(t, "bash", h.dir+"/testdata/gridengine.sh", packages, execdParams)
	return h
}

// qsub submits to Grid Engine. The job does not have qstat in its PATH.
func (s *story) qsub(args string) {
	s.Helper()
	s.id, _, _ = strings.Cut(s.sh("qsub -terse -cwd -o out -e err -v GATES,GREETING,PATH="+s.host.dir+"/bin:/usr/bin:/bin "+args), ".")
}

func (s *story) gridEnd() { s.Helper(); s.until("! qstat -j " + s.id + " >/dev/null") }

// gridResults waits for the job to be accounted with the exit status of work.sh, and checks its results.
func (s *story) gridResults(before, after string) {
	s.Helper()
	s.gridEnd()
	if s.wantResults(before, after); !s.Failed() {
		s.until("qacct -j " + s.id + " | grep -E '^exit_status +3 '")
	}
}

// TestGridEngine has the default of Debian: signals go to every process of a job.
func TestGridEngine(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	newGridEngine(t, "ENABLE_ADDGRP_KILL=true").tell(t, map[string]func(*story){
		"first-line": func(s *story) {
			s.script("#$ -q main -l h_rt=0:10:00", `eval "$(lam protect `+shortRuns+`)"`, "BODY")
			s.qsub("job.sh")
			s.interrupt("", tier.Pick([]int{1, 2}, []int{1})...)
			s.gridResults("", "")
			if notes, runs := strings.Count(s.text("err"), "groups have changed"), strings.Count(s.text("err"), "lam: run "); notes > runs {
				s.Errorf("%d notes on groups in %d later runs", notes, runs)
			}
			s.wantKept()
		},
		"one-line": func(s *story) { // neither the next line nor the trap may run early
			s.script("trap 'echo trap >>ends' EXIT", "echo before", "lam batch "+shortRuns+" bash work.sh", "s=$?; echo after | tee -a ends; exit $s")
			s.qsub("-q main -l s_rt=600,h_rt=1:0:0 job.sh")
			s.interrupt("", 1)
			s.gridResults("before\n", "after\n")
			s.want("ends", s.text("ends"), "after\ntrap\n")
			s.qsub("-q main -b y lam batch true") // it sweeps
			s.gridEnd()
			s.wantClean()
		},
		"queue-limit": func(s *story) {
			s.script("#!/usr/bin/env -S lam protect "+shortRuns+" bash", "BODY")
			s.qsub("-q unix job.sh")
			s.interrupt("", 1)
			s.gridResults("", "")
		},
		"no-flags": func(s *story) {
			s.script()
			s.qsub("-q main -l h_rt=30 -b y lam batch bash work.sh")
			s.interrupt("", 1)
			s.gridResults("", "")
			s.wantKept()
		},
		"flags-overrule": func(s *story) {
			s.script("lam batch --time-left 10:00 " + shortRuns + " --requeue '$SGE_BINARY_PATH/qmod -rj $JOB_ID' bash work.sh")
			s.qsub("-q main -r y job.sh")
			s.interrupt("", 1)
			s.gridResults("", "")
			s.want("exits with 99", s.sh("qacct -j "+s.id+" | grep -E '^exit_status +99' || true"), "")
		},
		"other-queue": func(s *story) { // with another $TMPDIR, and killed without a warning
			s.script(`eval "$(lam protect --lam-interval=2s)"`, "BODY")
			s.qsub("-q main -r y job.sh")
			s.passCheckpoint()
			s.interrupt("qalter -q unix "+s.id+"; qmod -rj "+s.id, 2)
			s.gridResults("", "")
		},
		"notify": func(s *story) { // the script survives the signal, and its commands do not
			s.script(`eval "$(lam protect --lam-interval=2s)"`, "trap 'echo warned' USR2", "BODY")
			s.qsub("-q main -r y -notify job.sh")
			s.passCheckpoint()
			s.interrupt("qmod -rj "+s.id, 2)
			s.gridResults("", "")
		},
		"array": func(s *story) {
			s.script("cd $SGE_TASK_ID", "lam batch "+shortRuns+" bash ../work.sh >out 2>err")
			s.sh("mkdir 1 2")
			s.qsub("-q main -l h_rt=600 -t 1-2 -o /dev/null -e /dev/null job.sh")
			s.until("grep -q 'from checkpoint' 1/err && grep -q 'from checkpoint' 2/err")
			s.open(1, 2)
			for _, task := range []string{"/1", "/2"} {
				one := *s
				one.dir += task
				one.gridResults("", "")
			}
		},
		"untraceable": func(s *story) { // as under Yama: a program that may not be read may not be traced
			s.script()
			s.sh("install -m 100 /bin/bash shell")
			s.qsub("-q main -l h_rt=600 -o /dev/null -e /dev/null -b y -shell n ./shell -c 'lam batch " + shortRuns + " bash work.sh >out 2>err || exit'")
			s.interrupt("", 1)
			s.gridResults("", "")
		},
		"own-exit-99": func(s *story) {
			s.script(`lam batch sh -c 'echo run; mkdir once 2>/dev/null && exit 99; exit 0' || exit`)
			s.qsub("-q main job.sh")
			s.gridEnd()
			s.want("out", s.text("out"), "run\nrun\n")
		},
		"qdel":    gridDelete,
		"suspend": gridSuspend,
	}, "first-line")
}

// TestGridEngineGroupSignals has signals go only to the process group of a job's script.
func TestGridEngineGroupSignals(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	newGridEngine(t, "ENABLE_ADDGRP_KILL=false").tell(t, map[string]func(*story){
		"notify": func(s *story) {
			s.script("exec lam batch bash work.sh")
			s.qsub("-q main -r y -notify job.sh")
			s.interrupt("qmod -rj "+s.id, 1)
			s.gridResults("", "")
		},
		"soft-limit": func(s *story) { // only its signal tells
			s.script("exec lam batch --time-left 1h bash work.sh")
			s.qsub("-q main -l s_rt=15 job.sh")
			s.interrupt("", 1)
			s.gridResults("", "")
		},
		"qdel":    gridDelete,
		"suspend": gridSuspend,
		"suspend-at-start": func(s *story) { // while lam still waits for a slow qstat
			s.sh(`printf '#!/bin/sh\nsleep 3; exec %s "$@"\n' "$(command -v qstat)" >$GATES/qstat; chmod +x $GATES/qstat`)
			suspendAtGate(s, "SGE_BINARY_PATH=$GATES ", "early")
		},
	})
}

func gridDelete(s *story) {
	s.script("exec lam batch --lam-interval=1s bash work.sh")
	s.qsub("-q main -notify job.sh")
	s.passCheckpoint()
	s.sh("qdel " + s.id)
	s.gridEnd()
	s.wantKept()
}

func gridSuspend(s *story) { suspendAtGate(s, "", "suspended") }

// suspendAtGate suspends and continues a job, whose program ps shows with the argument tag.
func suspendAtGate(s *story, variables, tag string) {
	s.script(variables + "lam batch bash work.sh " + tag)
	s.qsub("-q main job.sh")
	s.reach(1)
	s.sh("qmod -sj " + s.id)
	s.until("ps -eo state,args | grep -i '^t bash work.sh " + tag + "'")
	s.sh("qmod -usj " + s.id)
	s.open(1, 2)
	s.gridResults("", "")
	s.want("messages", messages.FindString(s.text("err")), "")
}
