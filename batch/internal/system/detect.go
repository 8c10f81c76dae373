package system

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Rules are what a batch system that Detect has recognised asks of a job. They are zero for all others.
type Rules struct {
	// Leader is the process that the batch system has started. Requeue does not end the run: Leader has to exit.
	Leader int
	// ExitCode of Leader asks for another run; 0 if Requeue has done that.
	ExitCode int

	Nodes      int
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

// detected is the common part of the batch systems that Detect recognises.
type detected struct {
	*described
	rules Rules
}

func (d *detected) jobRules() Rules { return d.rules }

// Detect returns the job of Grid Engine, PBS or HTCondor that this process belongs to; what s has overrules
// what they say. For other systems, and with s.Requeue, only s describes the job.
//
// Expected errors: a TimeLeft that is neither a time nor a command.
func Detect(ctx context.Context, s Settings, getenv func(string) string) (System, error) {
	d, err := describe(s, getenv)
	if err != nil {
		return nil, err
	}
	if s.Requeue == "" {
		for _, detect := range []func(context.Context, *described) System{detectHTCondor, detectGridEngine, detectPBS} {
			if system := detect(ctx, d); system != nil {
				return system, nil
			}
		}
	}
	d.s.setDefaults(defaultGrace, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2, unix.SIGXCPU)
	return d, nil
}

// ErrResubmit says that this job cannot, or must not, ask for another run.
var ErrResubmit = errors.New("the program is stored, and continues if the batch system runs the job again")

const defaultGrace = 10 * time.Second

func (s *Settings) setDefaults(grace time.Duration, signals ...unix.Signal) {
	if !s.GraceGiven {
		s.Grace = grace
	}
	if !s.SignalsGiven {
		s.Signals = signals
	}
}

// job returns the job whose own ID is own. If shared is another ID, it works in the ledger of that one.
func (d *detected) job(own, shared string) Job {
	j := Job{ID: own, Run: d.session, Identity: Identity{Kind: KindOther}, Outputs: outputsOf(d.rules.Leader)}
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

// sessionLeader returns our oldest ancestor in this session, which may be this process. It returns 0 in a
// session with a terminal, where somebody works interactively.
func sessionLeader() (leader int) {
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

// startOf returns when a process started, by the monotonic clock; now if it cannot be inspected.
func startOf(pid int) time.Time {
	started, err := procfs.Started(pid)
	if err != nil {
		return time.Now()
	}
	return started
}

// locateIn is Locate for a list of directories and search paths.
func locateIn(name string, paths ...string) string {
	for _, path := range paths {
		if found := Locate(name, func(string) string { return path }); found != name {
			return found
		}
	}
	return name
}

// Apply reports whether there are any rules.
func (r Rules) Apply() bool { return r.Leader != 0 }
