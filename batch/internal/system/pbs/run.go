package pbs

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// run implements system.Run.
type run struct {
	system.Detected
	id         string
	started    time.Time
	env        []string       // that PBS gave the job
	terminated chan os.Signal // not empty after SIGTERM
	known      *system.Job

	once         system.Once
	hasSuccessor bool

	warning sync.Mutex // guards warned
	warned  []string   // dependent jobs that the user has been told of
}

// Detect implements system.Detector.
func (Scheduler) Detect(_ context.Context, d *system.Described) system.Run {
	leader := system.SessionLeader()
	if d.Getenv("PBS_ENVIRONMENT") != "PBS_BATCH" || d.Getenv("PBS_JOBID") == "" || leader == 0 {
		return nil
	}
	r := &run{id: d.Getenv("PBS_JOBID"), started: system.StartOf(leader), terminated: make(chan os.Signal, 1)}
	r.Detected = system.Detected{Described: d, Rules: system.Rules{Leader: leader, Strays: findStrays(leader)}}
	if r.env, _ = procfs.Environ(leader); !slices.Contains(r.env, "PBS_JOBID="+r.id) {
		return nil // the job's processes are in another session
	}
	signal.Notify(r.terminated, unix.SIGTERM)
	d.Settings.SetDefaults(system.DefaultGrace, unix.SIGTERM) // the default of kill_delay
	return r
}

// findStrays returns the pipes that pbs_mom has left open in the job's login shell, and that this process shares.
func findStrays(leader int) (strays []int) {
	for _, fd := range host.Numbered(procfs.Path(leader, "fd")) {
		if target := host.Target(leader, fd); fd > 2 && strings.HasPrefix(target, "pipe:") && target == host.Target(os.Getpid(), fd) {
			strays = append(strays, fd)
		}
	}
	return strays
}

// Scheduler implements system.Run.
func (*run) Scheduler() system.Detector { return Scheduler{} }

// ScriptPath implements system.Run.
func (r *run) ScriptPath() string {
	var paths []string
	for _, pid := range append(r.Rules.Callers(), os.Getpid()) {
		line, _ := procfs.Read(pid, "cmdline") // it may have ended
		paths = append(paths, strings.Split(string(line), "\x00")...)
	}
	for _, path := range append(paths, filepath.Join(r.Getenv("PBS_NODEFILE"), "../../mom_priv/jobs", r.id+".SC")) {
		if filepath.Ext(path) == ".SC" && unix.Access(path, unix.R_OK) == nil {
			return path
		}
	}
	return ""
}

// Interpreter implements system.Run. The job's login shell executes the script.
func (r *run) Interpreter(text, _ string) []string {
	shell := r.Getenv("SHELL")
	switch name := filepath.Base(shell); {
	case strings.HasPrefix(text, "#!"):
		return nil
	case shell == "", name == "zsh", strings.HasSuffix(name, "csh") && !strings.HasPrefix(text, "#"): // these leave it to sh
		return []string{"/bin/sh"}
	}
	return []string{shell}
}

// outputName matches the names that PBS gives to output files, in its spool directory or elsewhere.
var outputName = regexp.MustCompile(`\.(OU|ER|[oe][0-9]+([.-][0-9]+)?)$`)

// Job implements system.System.
func (r *run) Job(ctx context.Context) (system.Job, error) {
	if r.known != nil {
		return *r.known, nil
	}
	chain, err := r.findChain(ctx)
	if err != nil {
		return system.Job{}, err
	}
	j := r.NewJob(system.JobID(r.id), chain)
	j.Sweeps, j.Successor, j.OutputKeys = chain == "", chain != "", map[string]string{}
	for _, o := range j.Outputs {
		if m := outputName.FindStringSubmatch(o.Path); m != nil {
			j.OutputKeys[o.Path] = "pbs:" + strings.ToLower(m[1][:1])
		}
	}
	if (Scheduler{}).Identify(ctx, r.Client, &j); j.Unidentified == nil {
		r.known = &j
	}
	return j, nil
}

// findChain returns the ID of the first job if this one is a successor.
func (r *run) findChain(ctx context.Context) (string, error) {
	if r.Getenv(chainVariable) == "" {
		return "", nil
	}
	attrs, err := readAttributes(ctx, r.Client, r.id)
	if err != nil || !strings.Contains(submitArguments(attrs), chainVariable) { // inherited, by qsub -V in a successor
		return "", err
	}
	// No job can depend on a subjob, whose output must not be delivered after ours.
	if before := r.Getenv(predecessorVariable); isSubjob(before) {
		if status, err := r.Query(ctx, system.PBSIdentity(before)); !status.Ended {
			return "", cmp.Or(err, fmt.Errorf("job %s has not ended", before))
		}
	}
	return system.JobID(r.Getenv(chainVariable)), nil
}

// Outlook implements system.System.
func (r *run) Outlook(ctx context.Context) (system.Outlook, error) {
	o, err := r.Described.Outlook(ctx)
	if r.Settings.TimeLeft != "" {
		return o, err
	}
	attrs, err := readAttributes(ctx, r.Client, r.id)
	if err == nil {
		o.Left, err = timeLeft(attrs, r.started)
	}
	if err == nil && o.Left != system.Unlimited {
		r.warnOfDependents(ctx, attrs)
	}
	return o, err
}

// longestPrologue bounds how long before its first process a job can have started.
const longestPrologue = 15 * time.Minute

// timeLeft returns the time left to a job whose first process started then. resources_used.walltime would be
// up to two minutes old. stime is by the server's clock, so it counts only where it is plausible.
func timeLeft(attrs map[string]string, started time.Time) (time.Duration, error) {
	text, limited := attrs["Resource_List.walltime"]
	if !limited {
		return system.Unlimited, nil
	}
	limit, err := system.ParseClock(text)
	if err != nil {
		return 0, fmt.Errorf("walltime: %w", err)
	}
	if stime, err := time.Parse(time.ANSIC, cmp.Or(attrs["stime"], attrs["start_time"])); err == nil {
		if prologue := started.Sub(stime); prologue > 0 && prologue < min(longestPrologue, limit/2) {
			limit -= prologue
		}
	}
	return limit - time.Since(started), nil
}

// PolledLimit takes mem and vmem for polled, as no job can see whether its site uses control groups instead.
// They are the sums over all nodes.
func (r *run) PolledLimit(ctx context.Context, say func(string)) job.PolledLimit {
	attrs, _ := readAttributes(ctx, r.Client, r.id) // Outlook reports it
	hosts, _ := r.Hosts(ctx)                        // then there is one
	size := func(name string) int64 {
		n, _ := job.ParseSize(strings.TrimSuffix(strings.ToUpper(attrs["Resource_List."+name]), "B")) // in powers of 1024
		return n / int64(max(1, len(hosts)))
	}
	l := job.PolledLimit{Resident: size("mem"), Virtual: size("vmem"), Root: r.Rules.Leader}
	system.WarnOfAddressSpace(l, say)
	return l
}
