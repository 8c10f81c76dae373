package schedulers

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lampause/lampause/test/progtest"
	"github.com/lampause/lampause/test/software"
	"github.com/lampause/lampause/test/tier"
)

const withTransfer = "should_transfer_files = yes\ncheckpoint_exit_code = 85"

func (s *story) condorSubmit(lines ...string) {
	s.Helper()
	text := "executable = job.sh\ngetenv = PATH,GATES,GREETING\noutput = out\nerror = err\nlog = " + s.gates + "/log\n" + strings.Join(lines, "\n")
	s.id, _, _ = strings.Cut(s.sh("condor_submit -terse <<'END'\n"+text+"\nqueue\nEND"), " ")
	if lines[0] == withTransfer {
		s.ledger = s.host.dir + "/condor/execute/*/.lam.d/job-" + s.id + "-*/*"
	}
}

func (s *story) condorEnd(code int) {
	s.Helper()
	s.until("grep -E 'termination|was held' $GATES/log")
	if log := read(s.gates + "/log")[0]; !strings.Contains(log, fmt.Sprintf("(return value %d)", code)) {
		s.Errorf("want exit code %d:\n%s", code, log)
	}
}

// evict has the job go on in another sandbox at each gate.
func (s *story) evict(gates ...int) {
	s.Helper()
	for i, gate := range gates {
		s.reach(gate)
		s.sh("condor_vacate_job " + s.id)
		s.until(fmt.Sprint("[ $(grep -c 'was evicted' $GATES/log) -gt ", i, " ]"))
		s.open(gate)
	}
	s.open(1, 2)
	s.condorEnd(3)
	s.wantMessage("from checkpoint")
}

func TestHTCondor(t *testing.T) {
	tier.Site(t)
	t.Parallel()
	usr := software.Debian13.Programs(t, "usr/bin/condor_* usr/sbin/condor_*", "condor") + "/usr"
	h := newHost(t, "", usr+"/sbin", "/usr/bin", usr+"/bin")
	h.env = append(h.env, "CONDOR_CONFIG="+h.dir+"/condor/config", "LD_LIBRARY_PATH="+usr+"/lib")
	h.asUser(t, h.dir, "bash testdata/htcondor.sh "+usr)
	h.tell(t, map[string]func(*story){
		"exit-code": func(s *story) { // the eviction transfers nothing
			// Only the first run transfers a checkpoint, so the eviction meets a job that runs and has work to lose.
			s.script("#!/bin/bash", "echo before", "[ -e .lam ] && every=1h", "lam batch --lam-interval=${every:-3s} bash work.sh", "s=$?; echo after; exit $s")
			s.condorSubmit(withTransfer, "transfer_input_files = work.sh", "transfer_checkpoint_files = .lam")
			s.resumed(time.Time{})
			s.open(1)
			s.evict(2)
			s.wantResults("before\n", "after\n")
			s.wantClean()
		},
		"in-place": func(s *story) {
			s.script("#!/bin/bash", `eval "$(lam protect --lam-interval=2s)"`, "BODY")
			s.condorSubmit(withTransfer)
			s.interrupt("", 1, 2)
			s.condorEnd(3)
			s.wantResults("", "")
			s.wantClean()
		},
		"soft-kill": func(s *story) {
			s.script("#!/bin/bash", `eval "$(lam protect)"`, "rm used; echo early >early", "BODY")
			s.sh("mkdir inputs; echo x | tee inputs/used >inputs/kept")
			s.condorSubmit(withTransfer, "when_to_transfer_output = ON_EXIT_OR_EVICT", "transfer_input_files = inputs/used, inputs/kept")
			s.evict(tier.Pick([]int{1, 2}, []int{1})...)
			s.wantResults("", "")
			s.want("files", s.sh("ls -A | xargs"), "closed.log early err inputs job.sh open.log out work.sh")
		},
		"no-checkpoint": func(s *story) { // the eviction transfers the files as they are
			s.script("#!/bin/bash", `eval "$(lam protect)"`, "BODY")
			s.condorSubmit(withTransfer, "when_to_transfer_output = ON_EXIT_OR_EVICT", "kill_sig = SIGKILL")
			s.reach(1)
			s.sh("condor_vacate_job " + s.id)
			s.until("grep 'was evicted' $GATES/log")
			s.open(1, 2)
			s.condorEnd(3)
			s.wantResults("", "")
			s.wantClean()
		},
		"lam-travels": func(s *story) {
			s.script()
			s.condorSubmit(withTransfer, "when_to_transfer_output = ON_EXIT_OR_EVICT", "kill_sig = SIGUSR1", "executable = ../bin/lam",
				"arguments = batch bash work.sh", "transfer_input_files = work.sh")
			s.evict(1)
			s.wantResults("", "")
			s.wantClean()
		},
		"open-inputs": func(s *story) { // a launcher, a program from the sandbox, and a file outside of it
			s.script("#!/bin/bash", `eval "$(lam protect --files-dir `+s.dir+`/shared)"`, "exec 7<numbers; read -u 7 a; read b",
				"echo once >>"+s.dir+"/shared/log", progtest.NeedMPI(s)+" -n 1 ./shell work.sh </dev/null",
				`s=$?; read -u 7 c; read d; echo $a $b $c $d | tee -a `+s.dir+"/shared/log; exit $s")
			s.sh("mkdir shared; cp /bin/bash shell; seq 3 >numbers; seq 5 7 >stdin")
			s.condorSubmit(withTransfer, "when_to_transfer_output = ON_EXIT_OR_EVICT", "input = stdin", "transfer_input_files = work.sh, shell, numbers")
			s.evict(1, 2)
			s.wantResults("", "1 5 2 6\n")
			s.want("log", s.text("shared/log"), "once\n1 5 2 6\n")
			s.wantClean()
		},
		"redirected": func(s *story) {
			s.script("#!/bin/bash", "exec lam batch bash work.sh >out 2>err")
			s.condorSubmit(withTransfer, "when_to_transfer_output = ON_EXIT_OR_EVICT", "transfer_input_files = work.sh", "output = o", "error = errors")
			s.evict(1, 2)
			s.wantResults("", "")
		},
		"shared-files": func(s *story) {
			s.script("#!/bin/bash", `eval "$(lam protect)"`, "BODY")
			s.condorSubmit("should_transfer_files = no")
			s.evict(1)
			s.wantResults("", "")
			s.wantKept()
		},
		"not-transferred": func(s *story) {
			s.script("#!/bin/bash", "touch result", "lam batch true")
			s.condorSubmit(withTransfer, "transfer_output_files = result")
			s.condorEnd(78)
			s.wantMessage("write transfer_checkpoint_files = .lam")
		},
		"two-calls": func(s *story) {
			s.script("#!/bin/bash", "lam batch true", "lam batch true", "true")
			s.condorSubmit(withTransfer)
			s.condorEnd(78)
			s.wantMessage("can call lam only once")
		},
	}, "exit-code")
}
