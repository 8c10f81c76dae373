package system

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Rules are what a batch system that Detect has recognised asks of a job. They are zero for all others.
type Rules struct {
	// Leader is the process that the batch system has started. Requeue does not end the run: Leader has to exit.
	Leader int
	// ExitCode of Leader asks for another run; 0 if Requeue has done that.
	ExitCode int

	Nodes      int      // of a job that has no Allocation
	Strays     []int    // descriptors that the batch system has leaked to the job, and that another run lacks
	RerunCodes []int    // with which a job asks to start again from its beginning
	StopsGroup bool     // a suspension may stop only the process group of Leader
	Sandbox    *Sandbox // nil if the working directory outlives the run
}

// RulesOf returns the rules of a batch system.
func RulesOf(s System) Rules {
	if d, ok := s.(interface{ jobRules() Rules }); ok {
		return d.jobRules()
	}
	return Rules{}
}

// Detected is the common part of the batch systems that Detect recognises.
type Detected struct {
	*Described
	Rules Rules
}

func (d *Detected) jobRules() Rules { return d.Rules }

// ExitCode returns the status of a run whose program is stored. Without a rule it is code.
func ExitCode(s System, code int) int {
	if e, ok := s.(interface{ ExitsWithZero() bool }); ok && e.ExitsWithZero() {
		return 0
	}
	return cmp.Or(RulesOf(s).ExitCode, code)
}

// Detect returns the job of HTCondor or of one of the schedulers that this process belongs to; what s has overrules
// what they say. For other systems, and with s.Requeue, only s describes the job.
//
// Expected errors: a TimeLeft that is neither a time nor a command.
func Detect(ctx context.Context, s Settings, getenv func(string) string, schedulers ...Scheduler) (System, error) {
	d, err := describe(s, getenv, schedulers...)
	if err != nil {
		return nil, err
	}
	if s.Requeue == "" {
		if condor := detectHTCondor(d); condor != nil {
			return condor, nil
		}
		for _, scheduler := range schedulers {
			if detector, ok := scheduler.(Detector); ok {
				if run := detector.Detect(ctx, d); run != nil {
					return run, nil
				}
			}
		}
	}
	d.Settings.SetDefaults(DefaultGrace, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGXCPU)
	return d, nil
}

// ErrResubmit says that this job cannot, or must not, ask for another run.
var ErrResubmit = errors.New("the program is stored, and continues if the batch system runs the job again")

// DefaultGrace is Settings.Grace where the batch system does not say.
const DefaultGrace = 10 * time.Second

// SetDefaults sets the grace time and the signals, unless the user has.
func (s *Settings) SetDefaults(grace time.Duration, signals ...unix.Signal) {
	if !s.GraceGiven {
		s.Grace = grace
	}
	if !s.SignalsGiven {
		s.Signals = signals
	}
}

// NewJob returns the job whose own ID is own. If shared is another ID, it works in the ledger of that one.
func (d *Detected) NewJob(own, shared string) Job {
	j := Job{ID: own, Run: d.RunName, Identity: Identity{Kind: KindOther}, Outputs: OutputsOf(d.Rules.Leader)}
	if len(j.Outputs) < 2 { // the signal that ends the run has killed Leader
		j.Outputs = OutputsOf(os.Getpid())
	}
	if named := d.getenv(JobVariable); named != "" {
		j.Named = true
		if shared = JobID(named); strings.HasPrefix(named, "slurm-") {
			shared = FileName(named)
		}
	}
	if shared != "" && shared != own {
		j.ID, j.Heir, j.Chained = shared, own, true
	}
	return j
}

// SessionLeader returns our oldest ancestor in this session, which may be this process. It returns 0 in a
// session with a terminal, where somebody works interactively.
func SessionLeader() (leader int) {
	own, err := procfs.ReadStat(os.Getpid())
	if err != nil || own.TTY != 0 {
		return 0
	}
	for _, pid := range host.Lineage(os.Getpid()) {
		if st, err := procfs.ReadStat(pid); err == nil && st.Session == own.Session {
			leader = pid
		}
	}
	return leader
}

// Callers returns the ancestors of this process up to Leader, the parent first. There are none if this process
// is Leader, or has outlived it.
func (r Rules) Callers() []int {
	ancestors := host.Lineage(os.Getppid())
	return ancestors[:slices.Index(ancestors, r.Leader)+1]
}

// StartOf returns when a process started, by the monotonic clock; now if it cannot be inspected.
func StartOf(pid int) time.Time {
	started, err := procfs.Started(pid)
	if err != nil {
		return time.Now()
	}
	return started
}

// LocateIn is Locate for a search path.
func LocateIn(name, path string) string { return Locate(name, func(string) string { return path }) }

// Apply reports whether there are any rules.
func (r Rules) Apply() bool { return r.Leader != 0 }

// ReadAssignments reads the NAME=VALUE lines of a file; none if it cannot be read.
func ReadAssignments(path string) map[string]string {
	text, _ := statefile.Read(path, statefile.Small)
	values := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if name, value, ok := strings.Cut(line, "="); ok {
			values[strings.TrimSpace(name)] = strings.TrimSpace(value)
		}
	}
	return values
}
