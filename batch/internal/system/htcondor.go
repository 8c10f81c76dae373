package system

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/job"
)

// classAd is the description of a job that HTCondor leaves in its sandbox.
type classAd map[string]string

// text returns a string attribute without its quotes, and others as they are.
func (ad classAd) text(name string) string {
	return strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(ad[name], `"`), `"`), `\"`, `"`)
}

// id returns the name of the job. The time of submission tells the jobs of several access points apart.
func (ad classAd) id() string { return JobID(ad["ClusterId"] + "." + ad["ProcId"] + "-" + ad["QDate"]) }

// files returns the names that the files of list attributes have in the sandbox.
func (ad classAd) files(attributes ...string) (names []string) {
	for _, attribute := range attributes {
		for path := range strings.SplitSeq(ad.text(attribute), ",") {
			if path = strings.TrimSpace(path); path != "" {
				names = append(names, filepath.Base(path))
			}
		}
	}
	return names
}

// htcondor is a job of HTCondor. That runs an evicted job again by itself, and cannot be asked from a node.
type htcondor struct {
	Detected
	ad        classAd
	scratch   string
	inScratch bool // the working directory is lost with the run
}

func detectHTCondor(d *Described) System {
	ad, leader := classAd(ReadAssignments(d.getenv("_CONDOR_JOB_AD"))), SessionLeader()
	wd, err := os.Getwd()
	if ad["ClusterId"] == "" || d.getenv("_CONDOR_SCRATCH_DIR") == "" || leader == 0 || err != nil {
		return nil
	}
	if stored, _ := filepath.Glob(".lam/no-job/*/step.json"); len(stored) > 0 && ad["NumJobStarts"] != "0" { // by an earlier release
		return nil
	}
	h := &htcondor{Detected: Detected{d, Rules{Leader: leader}}, ad: ad, scratch: host.Resolved(d.getenv("_CONDOR_SCRATCH_DIR"))}
	if code, err := strconv.Atoi(ad["SuccessCheckpointExitCode"]); err == nil {
		h.Rules.ExitCode, h.Rules.RerunCodes = code, []int{code}
	}
	h.Rules.Nodes, _ = strconv.Atoi(d.getenv("_CONDOR_NPROCS"))
	if h.inScratch = job.Within(host.Resolved(wd), []string{h.scratch}); h.inScratch && h.Rules.ExitCode != 0 {
		h.Rules.Sandbox = &Sandbox{Dir: h.scratch, ad: ad, run: d.RunName, inherits: d.getenv(JobVariable) != ""}
	}
	d.Settings.SetDefaults(10*time.Minute, unix.SIGTERM, cmp.Or(SignalNamed(ad.text("KillSig")), unix.SIGTERM)) // the default of MachineMaxVacateTime
	return h
}

// Home implements System.
func (h *htcondor) Home() string {
	if home := h.getenv("_CONDOR_JOB_IWD"); host.Resolved(home) != h.scratch {
		return home
	}
	return ""
}

// Job implements System.
func (h *htcondor) Job(context.Context) (Job, error) {
	j := h.NewJob(h.ad.id(), "")
	j.OutputKeys = map[string]string{}
	for _, o := range j.Outputs {
		if name, ok := strings.CutPrefix(o.Path, h.scratch+"/"); ok {
			j.OutputKeys[o.Path] = "sandbox:" + name
		}
	}
	return j, nil
}

// Prepare implements System.
func (h *htcondor) Prepare(context.Context) error {
	if h.inScratch && h.Rules.Sandbox == nil {
		return errors.New("its checkpoints are lost with the sandbox: add checkpoint_exit_code = 85 to the submit file")
	}
	return nil
}

// Requeue implements System.
func (h *htcondor) Requeue(_ context.Context, elsewhere bool) error {
	switch {
	case elsewhere:
		return errors.New("a job cannot ask HTCondor for another machine: choose machines of one kind by its requirements")
	case h.Rules.ExitCode == 0:
		return ErrResubmit
	}
	return nil
}
