package slurm

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	slurmsite "github.com/lampause/lampause/batch/internal/step/site"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/base/wait"
)

// Job is the job around this process, known by the variables that Slurm gives to batch scripts and by its command
// scontrol. It is a system.System.
type Job struct {
	*Client
	config string        // once it is known
	grace  time.Duration // KillWait, once it is known
	until  string        // end of the grace period after a preemption, as Slurm has it

	first      system.Shape // see KeepShape
	overrode   bool
	turnKept   bool // see keepTurn
	lazyProlog bool // nodes run a prolog, and only at the first step of a job
}

var (
	_ system.Shaper  = (*Job)(nil)
	_ system.Stepper = (*Job)(nil)
)

// Detect returns the job of Slurm that the environment names; ok is false
// outside of one.
func Detect(getenv func(string) string, others ...system.Scheduler) (_ *Job, ok bool) {
	return &Job{Client: ClientOf(system.NewClient(getenv, append([]system.Scheduler{&Scheduler{}}, others...)...))}, getenv("SLURM_JOB_ID") != ""
}

// restarts is how often the job was run before.
func (s *Job) restarts() int {
	n, _ := strconv.Atoi(s.Getenv("SLURM_RESTART_COUNT")) // absent in the first run
	return n
}

// ID is what the commands of Slurm know the job by. For a task of an array that is ARRAY_TASK,
// because the number of the array stands for all tasks and is also the job ID of one
// of them.
func (s *Job) ID() string {
	if array, task := s.Getenv("SLURM_ARRAY_JOB_ID"), s.Getenv("SLURM_ARRAY_TASK_ID"); array != "" && task != "" {
		return array + "_" + task
	}
	return s.Getenv("SLURM_JOB_ID")
}

// Home implements system.System.
func (s *Job) Home() string { return s.Getenv("SLURM_SUBMIT_DIR") }

// Job implements system.System. Numbers of jobs start over when a cluster is reinstalled: the start time tells two
// first runs apart.
//
// Expected errors: ErrSaved, when the job is to be run again already, and this run is
// about to end.
func (s *Job) Job(ctx context.Context) (system.Job, error) {
	j := system.Job{ID: slurmJobID(s.Getenv("SLURM_CLUSTER_NAME"), s.ID()), Number: s.ID()}
	r, err := s.record(ctx)
	if err != nil {
		return j, err
	}
	if n, err := strconv.Atoi(r["Restarts"]); err == nil && n > s.restarts() {
		return j, system.ErrSaved
	}
	j.First = s.restarts() == 0
	if err := s.identify(ctx, &j, r); err != nil {
		return j, err
	}
	if j.Appends, err = s.appends(ctx); err != nil {
		return j, err
	}
	j.Tags = []string{strings.Replace(s.ID(), "_", `\D+0*`, 1)}
	if own := s.Getenv("SLURM_JOB_ID"); own != s.Getenv("SLURM_ARRAY_JOB_ID") {
		j.Tags = append(j.Tags, own)
	}
	j.Run = fmt.Sprintf("%s %d %s", s.ID(), s.restarts(), r["StartTime"])
	j.Outputs = []system.Output{{Path: r["StdOut"], Appends: true}, {Path: r["StdErr"], Appends: true}}
	j.Named = s.Getenv(system.JobVariable) == j.ID // it resumes an earlier job with its number
	return system.Inherit(j, s.Getenv), nil
}

// identify sets the identity of a job with the record r. In a federation the job is named after its origin.
func (s *Job) identify(ctx context.Context, j *system.Job, r map[string]string) error {
	config, err := s.Config(ctx)
	if err != nil {
		return err
	}
	id := system.Identity{Kind: system.KindSlurm, Cluster: system.FileName(s.Getenv("SLURM_CLUSTER_NAME")), Server: slurmServer(config), Number: s.ID()}
	if id.Submitted = r["SubmitTime"]; slurmSession.MatchString(r["AllocNode:Sid"]) {
		id.Origin = r["AllocNode:Sid"] + ":" + setting(config, "StateSaveLocation")
	}
	members, err := s.federate(ctx, &id, nil)
	if j.Identity, j.ID = id, slurmJobID(id.Cluster, id.Number); !j.First {
		for _, name := range members {
			j.Aliases = append(j.Aliases, slurmJobID(name, id.Number))
		}
	}
	return err
}

var fileAppend = regexp.MustCompile(`(?mi)^JobFileAppend *= *(1|yes)`)

// appends is Job.Appends. Source: --open-mode in sbatch(1).
func (s *Job) appends(ctx context.Context) (bool, error) {
	if mode := s.Getenv("SLURM_OPEN_MODE"); mode != "" {
		return strings.EqualFold(mode[:1], "a"), nil
	}
	config, err := s.Config(ctx)
	return fileAppend.MatchString(config), err
}

// ScriptOutputs returns the files that the batch script with the environment getenv
// writes to, by their real paths: Slurm itself reports patterns and links.
func ScriptOutputs(getenv func(string) string) []system.Output {
	pid, err := strconv.Atoi(getenv("SLURM_TASK_PID"))
	if err != nil {
		return nil
	}
	return system.OutputsOf(pid)
}

// record returns what Slurm knows of the job.
func (s *Job) record(ctx context.Context) (map[string]string, error) {
	text, err := s.Control(ctx, showJob(s.ID())...)
	if err != nil {
		return nil, err
	}
	r := jobRecord(text, s.Getenv("SLURM_JOB_NAME"))
	// A sibling in a federation shows a requeue as a cancellation. Only the origin counts it.
	if origin := r["FedOrigin"]; system.Differ(origin, s.Getenv("SLURM_CLUSTER_NAME")) && r["JobState"] != "RUNNING" {
		if text, err = s.Control(ctx, append([]string{"--clusters=" + origin}, showJob(s.ID())...)...); err != nil {
			return nil, err
		}
		r["Restarts"] = jobRecord(text, s.Getenv("SLURM_JOB_NAME"))["Restarts"]
	}
	return r, nil
}

// Nodes lists the nodes that the job has now, as Slurm writes lists: those that died are not
// among them.
//
// Expected errors: those of scontrol.
func (s *Job) Nodes(ctx context.Context) (string, error) {
	r, err := s.record(ctx)
	return r["NodeList"], err
}

// HasLost reports whether Slurm has taken a node from this run because it is down.
func (s *Job) HasLost(ctx context.Context, node string) bool {
	r, _ := s.record(ctx) // then it has no list
	left, _ := hostfile.ParseList("nodes of the job", r["NodeList"])
	if r["Restarts"] != strconv.Itoa(s.restarts()) || len(left) == 0 || slices.ContainsFunc(left, func(e hostfile.Entry) bool { return e.Host == node }) {
		return false
	}
	// The list of a job that is ending also lacks the nodes that are done. A loss resizes the job, and its end follows.
	resized, err1 := time.Parse(slurmTime, r["ResizeTime"])
	ended, err2 := time.Parse(slurmTime, r["EndTime"])
	return r["JobState"] != "COMPLETING" || err1 == nil && err2 == nil && ended.Sub(resized) <= time.Minute
}

// slurmTime is how clientEnv has times printed.
const slurmTime = "2006-01-02T15:04:05"

// Config returns the output of "scontrol show config". It asks until it has had an answer.
func (s *Job) Config(ctx context.Context) (_ string, err error) {
	if s.config == "" {
		s.config, err = s.Control(ctx, "show", "config")
	}
	return s.config, err
}

// Prepare implements system.System. Many sites run a job again only if it was submitted with
// --requeue. Its owner can still set that, but not once the job is being ended.
func (s *Job) Prepare(ctx context.Context) error {
	r, err := s.record(ctx)
	if err != nil {
		return err
	}
	s.turnKept = s.keepTurn(ctx, r) == nil
	if r["Requeue"] != "0" {
		return nil
	}
	_, err = s.Control(ctx, "update", "JobId="+s.ID(), "Requeue=1")
	config, _ := s.Config(ctx) // without it, the cause is not known
	s.overrode = err == nil && requeuesByDefault.MatchString(config)
	return err
}

var requeuesByDefault = regexp.MustCompile(`(?mi)^JobRequeue *= *(1|yes)`)

// OverrodeNoRequeue reports whether Prepare has overridden that option of the job.
func (s *Job) OverrodeNoRequeue() bool { return s.overrode }

// Outlook implements system.System.
func (s *Job) Outlook(ctx context.Context) (system.Outlook, error) {
	if s.grace == 0 {
		text, err := s.Config(ctx)
		if err != nil {
			return system.Outlook{}, err
		}
		s.grace, s.lazyProlog = killWait(text), hasProlog.MatchString(text) && !prologAtAlloc.MatchString(text)
	}
	r, err := s.record(ctx)
	if err != nil {
		return system.Outlook{}, err
	}
	o, err := slurmOutlook(r, s.restarts())
	o.Grace = s.grace
	switch {
	case o.Fate != system.Ending:
	case r["EndTime"] == "Unknown": // a job without a limit has none until its grace period is over
		o.Left = 0
	case r["JobState"] == "RUNNING":
		s.until = r["EndTime"]
	case r["EndTime"] < s.until: // the only sign that it was cancelled meanwhile
		o.Fate = system.Cancelled
	}
	return o, err
}

// noKill finds the option in a line of a batch script.
var noKill = regexp.MustCompile(`(?m)^#SBATCH\s(.*\s)?(--no-kill|-k)(\s|$)`)

// EndsWithNode reports whether Slurm may end the job when one of its nodes dies. Neither Slurm nor the job's
// variables report this. Only the script shows it, and the script does not include options from the command
// line of sbatch.
func (s *Job) EndsWithNode(ctx context.Context) bool {
	text, err := s.Control(ctx, "write", "batch_script", s.Getenv("SLURM_JOB_ID"), "-")
	return s.Getenv("SBATCH_NO_KILL") == "" && (err != nil || !noKill.MatchString(text))
}

// Warns implements system.System: Slurm can be asked.
func (s *Job) Warns(unix.Signal) bool { return false }

// killWait reads the seconds between SIGTERM and SIGKILL. Source: slurm.conf(5).
func killWait(config string) time.Duration { return seconds(config, "KillWait", 30*time.Second) }

// SlurmdTimeout reads how long a node may be silent before it is set DOWN; 0 means for ever.
func SlurmdTimeout(config string) time.Duration {
	return seconds(config, "SlurmdTimeout", 5*time.Minute)
}

// seconds reads a setting such as "30 sec". usual is Slurm's own default.
func seconds(config, name string, usual time.Duration) time.Duration {
	if n, err := strconv.Atoi(strings.Fields(setting(config, name) + " x")[0]); err == nil {
		return time.Duration(n) * time.Second
	}
	return usual
}

// slurmOutlook reads the record of a job that was run restarts times before this
// run. All times are differences of what Slurm itself says, so that no two clocks
// are compared.
//
// Expected errors: one that quotes a value that is no time, or a state that is not
// known.
func slurmOutlook(r map[string]string, restarts int) (system.Outlook, error) {
	if n, err := strconv.Atoi(r["Restarts"]); err == nil && n > restarts {
		return system.Outlook{Fate: system.Returning}, nil
	}
	fate := system.Running
	if t := r["PreemptTime"]; t != "" && t != "None" {
		fate = system.Ending // at once, or after a grace period
	}
	switch r["JobState"] {
	case "RUNNING", "SUSPENDED", "CONFIGURING":
		left, err := slurmLeft(r)
		return system.Outlook{Fate: fate, Left: left}, err
	}
	switch {
	case fate == system.Ending, r["Reason"] == "TimeLimit":
		return system.Outlook{Fate: system.Ending}, nil
	case r["JobState"] == "CANCELLED", r["JobState"] == "COMPLETING" && r["Reason"] == "None":
		return system.Outlook{Fate: system.Cancelled}, nil // or its script has ended
	}
	return system.Outlook{}, fmt.Errorf("job state %q, reason %q: not known", r["JobState"], r["Reason"])
}

// slurmLeft is the time until EndTime, which Slurm moves when a limit is changed, when a suspended
// job is resumed, and when a job that is preempted gets a grace period.
func slurmLeft(r map[string]string) (time.Duration, error) {
	if r["EndTime"] == "Unknown" {
		return system.Unlimited, nil
	}
	start, err1 := time.Parse(slurmTime, r["StartTime"])
	end, err2 := time.Parse(slurmTime, r["EndTime"])
	ran, err3 := slurmDuration(r["RunTime"])
	if err := errors.Join(err1, err2, err3); err != nil {
		return 0, fmt.Errorf("times of the job: %w", err)
	}
	left := end.Sub(start) - ran
	// RunTime leaves suspensions out. SuspendTime is the last suspension or resumption.
	changed, err1 := time.Parse(slurmTime, r["SuspendTime"])
	before, err2 := time.ParseDuration(r["SecsPreSuspend"] + "s")
	if err1 == nil && err2 == nil {
		left = min(left, end.Sub(changed)-(ran-before))
	}
	if limit, err := slurmDuration(r["TimeLimit"]); err == nil {
		left = min(left, limit-ran)
	}
	return left, nil
}

// slurmDuration reads [DAYS-]HOURS:MINUTES:SECONDS.
//
// Expected errors: one that quotes anything else, such as UNLIMITED.
func slurmDuration(text string) (time.Duration, error) {
	days, clock, ok := strings.Cut(text, "-")
	if !ok {
		days, clock = "0", text
	}
	parts := strings.Split(clock, ":")
	d, err := strconv.Atoi(days)
	if err != nil || len(parts) != 3 {
		return 0, fmt.Errorf("%q is no duration", text)
	}
	total := d * 24
	for i, p := range parts {
		n, err := strconv.Atoi(p)
		if err != nil || n < 0 {
			return 0, fmt.Errorf("%q is no duration", text)
		}
		if i > 0 {
			total *= 60
		}
		total += n
	}
	return time.Duration(total) * time.Second, nil
}

// Requeue implements system.System.
func (s *Job) Requeue(ctx context.Context, elsewhere bool) error {
	id := s.ID()
	if o, err := s.Outlook(ctx); err == nil && o.Fate == system.Cancelled { // Slurm would run it again
		return system.ErrCancelled
	} else if err == nil && o.Fate == system.Returning {
		return s.settle(ctx, elsewhere)
	}
	if err := s.ensureTurn(ctx); err != nil {
		return err
	}
	_, err := s.Control(ctx, "requeue", id)
	if err == nil || s.returns(ctx) {
		return s.settle(ctx, elsewhere)
	}
	if r, _ := s.record(ctx); r["Requeue"] == "0" {
		return fmt.Errorf("%w: %w", system.ErrRequeueDisabled, err)
	}
	return err
}

// Cancel ends the job.
//
// Expected errors: those of scancel.
func (s *Job) Cancel(ctx context.Context) error {
	ctx, cancel := wait.WithTimeout(ctx, time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, system.Locate("scancel", s.Getenv), s.ID())
	cmd.Env = s.clientEnv()
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("scancel: %w: %s", err, text)
	}
	return nil
}

// settle says when and where the next run is to be.
//
// Slurm lets a job that is run again wait until all credentials of its last run have
// expired, two minutes as a rule; the nodes refuse only credentials from before the end of that run, which is
// KillWait away at most.
func (s *Job) settle(ctx context.Context, elsewhere bool) error {
	const spare = 5 // seconds
	s.requestNodeCount(ctx)
	if !s.wouldSkipProlog(ctx) {
		start := fmt.Sprintf("StartTime=now+%d", int(s.grace.Seconds())+spare)
		_ = s.update(ctx, start) // else it waits longer
	}
	node := s.Getenv("SLURMD_NODENAME")
	if !elsewhere || node == "" {
		return nil
	}
	return s.Avoid(ctx, node)
}

// Avoid keeps the later runs of a requeued job away from a node.
//
// Expected errors: those of scontrol.
func (s *Job) Avoid(ctx context.Context, node string) error {
	r, err := s.record(ctx)
	if err != nil {
		return err
	}
	if known := r["ExcNodeList"]; known != "" && known != "(null)" {
		node = known + "," + node
	}
	return s.update(ctx, "ExcNodeList="+node)
}

// update changes the job. After a requeue, the signals that end this run may reach scontrol, which is then called again.
func (s *Job) update(ctx context.Context, setting string) (err error) {
	const attempts = 3
	for range attempts {
		_, err = s.Control(ctx, "update", "JobId="+s.ID(), setting)
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.Exited() {
			break
		}
	}
	return err
}

// Lines of `scontrol show config`.
var (
	hasProlog     = regexp.MustCompile(`(?m)^Prolog(\[\d+\])? *= */`)
	prologAtAlloc = regexp.MustCompile(`(?m)^PrologFlags *=.*Alloc`)
)

// wouldSkipProlog reports whether an early start would leave nodes without the site's prolog, which may make
// $TMPDIR. While a node remembers the credentials of the last run, it takes no step for the job's first,
// except for the batch script.
func (s *Job) wouldSkipProlog(ctx context.Context) bool {
	if !s.lazyProlog {
		return false
	}
	r, err := s.record(ctx)
	return err != nil || r["NumNodes"] != "1" && r["NumNodes"] != "1-1"
}

// returns reports whether the job is going to be run again: a request that Slurm
// carried out may be answered with an error all the same, as it tries again by
// itself and finds the job pending.
func (s *Job) returns(ctx context.Context) bool {
	o, err := s.Outlook(ctx)
	return err == nil && o.Fate == system.Returning
}

// SiteVariable returns the site's settings for the srun stand-in, as NAME=VALUE.
func (s *Job) SiteVariable(ctx context.Context, say func(string)) string {
	config, err := s.Config(ctx)
	for begin := time.Now(); err != nil && time.Since(begin) < system.Patience && wait.Sleep(ctx, system.TryAgain); {
		config, err = s.Config(ctx)
	}
	if err != nil {
		say("srun uses Slurm's defaults instead of the site's settings: " + err.Error())
	}
	return slurmsite.Variable(config)
}
