package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Settings describe any batch system by what the user knows about it.
type Settings struct {
	// Requeue is a shell command that has the job run again.
	Requeue string
	// TimeLeft is how long a run lasts, or a shell command that prints how much time is left: SECONDS, or
	// [[HOURS:]MINUTES:]SECONDS.
	TimeLeft string
	// Signals are what the batch system sends before it ends a run.
	Signals []unix.Signal
	// Grace is the time from that signal to the end of the run.
	Grace time.Duration
	// SignalsGiven and GraceGiven keep Detect from replacing these by what the batch system does.
	SignalsGiven, GraceGiven bool
	// ExitZero has a run that has submitted its successor end with 0.
	ExitZero bool
	// Say prints a warning. It may be nil.
	Say func(text string)
}

// Described is a job of the batch system that Settings describe.
type Described struct {
	*Client
	Settings Settings
	RunName  string // as Job.Run
	began    time.Time
}

// Warn prints a warning into the job's log.
func (d *Described) Warn(format string, args ...any) {
	if d.Settings.Say != nil {
		d.Settings.Say(fmt.Sprintf(format, args...))
	}
}

// describe returns the job of the batch system that s describes, or of none. Its
// number is found in the variables that the usual systems set.
//
// Expected errors: a TimeLeft that is neither a time nor a command.
func describe(s Settings, getenv func(string) string, schedulers ...Scheduler) (*Described, error) {
	if _, err := ParseClock(s.TimeLeft); err != nil && !strings.ContainsAny(s.TimeLeft, " /$") && s.TimeLeft != "" {
		return nil, fmt.Errorf("time left: %w (a command has a space or a slash)", err)
	}
	session, err := sessionName()
	if err != nil {
		return nil, err
	}
	return &Described{Client: NewClient(getenv, schedulers...), Settings: s, RunName: session, began: time.Now()}, nil
}

// JobVariable names the job whose programs a new job goes on with, by its ID.
const JobVariable = "LAM_BATCH_JOB"

// Inherit returns j as the heir of the job that the variable names.
func Inherit(j Job, getenv func(string) string) Job {
	if before := FileName(getenv(JobVariable)); before != "" && before != j.ID {
		j.Heir, j.ID = j.ID, before
	}
	return j
}

// Continues reports whether a job may go on with programs that earlier runs stored.
func Continues(getenv func(string) string) bool {
	return getenv("SLURM_RESTART_COUNT") != "" || getenv(JobVariable) != ""
}

// JobVariables have the number of a job, and of its task in an array: PBS, LSF,
// Grid Engine, OAR, Cobalt.
func JobVariables() [][2]string {
	return [][2]string{
		{JobVariable, ""},
		{"PBS_JOBID", ""},
		{"LSB_JOBID", "LSB_JOBINDEX"},
		{"JOB_ID", "SGE_TASK_ID"},
		{"OAR_JOB_ID", ""},
		{"COBALT_JOBID", ""},
	}
}

// Job implements System. Batch systems begin a session for each run of a job's
// script, which names the run.
func (d *Described) Job(ctx context.Context) (Job, error) {
	j := d.unidentifiedJob()
	if j.Identity.Kind = KindOther; j.ID != "" && !j.Named { // else the next run may be a job that nobody records
		for _, s := range d.schedulers {
			if s, ok := s.(Detector); ok && s.Identify(ctx, d.Client, &j) {
				break
			}
		}
	}
	return j, nil
}

func (d *Described) unidentifiedJob() Job {
	j := Job{Run: d.RunName, Named: d.getenv(JobVariable) != ""}
	if sid, err := unix.Getsid(0); err == nil { // the script's shell, if it lives
		j.Outputs = OutputsOf(sid)
	}
	for _, v := range JobVariables() {
		id := d.getenv(v[0])
		if id == "" {
			continue
		}
		j.ID = JobID(id)
		if task := d.getenv(v[1]); v[1] != "" && task != "" && task != "undefined" && task != "0" {
			j.ID += "_" + FileName(task)
		}
		return Inherit(j, d.getenv)
	}
	j.Run += " " + strconv.Itoa(os.Getpid()) // every call is a run of its own
	return j
}

// JobID makes a Job.ID of a job's number or name.
func JobID(name string) string { return "job-" + strings.TrimPrefix(FileName(name), "job-") }

// SignalNamed returns the signal of a name such as TERM or SIGTERM; 0 if there is none.
func SignalNamed(name string) unix.Signal {
	return unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(name), "SIG"))
}

// OutputsOf returns the files that process pid has as standard output and error.
func OutputsOf(pid int) (out []Output) {
	for fd := 1; fd <= 2; fd++ {
		if path := host.Target(pid, fd); path != "" { // else it has ended, or closed it
			out = append(out, Output{path, host.OpenFlags(pid, fd)&unix.O_APPEND != 0})
		}
	}
	return out
}

// Home implements System.
func (d *Described) Home() string { return d.getenv("PBS_O_WORKDIR") }

// Prepare implements System.
func (d *Described) Prepare(context.Context) error { return nil }

// Outlook implements System.
func (d *Described) Outlook(ctx context.Context) (Outlook, error) {
	o := Outlook{Left: Unlimited, Grace: d.Settings.Grace}
	if d.Settings.TimeLeft == "" {
		return o, nil
	}
	if whole, err := ParseClock(d.Settings.TimeLeft); err == nil {
		o.Left = whole - time.Since(d.began)
		return o, nil
	}
	if d.unidentifiedJob().ID == "" {
		return o, nil // the command may come from a site's settings, which are for jobs
	}
	text, err := d.Run(ctx, nil, "/bin/sh", "-c", d.Settings.TimeLeft)
	if err != nil {
		return o, err
	}
	if o.Left, err = ParseClock(strings.TrimSpace(text)); err != nil {
		return o, fmt.Errorf("%s: %w", d.Settings.TimeLeft, err)
	}
	return o, nil
}

// Warns implements System.
func (d *Described) Warns(s unix.Signal) bool { return slices.Contains(d.Settings.Signals, s) }

// ErrNoRequeue says that no command is known that has the job run again.
var ErrNoRequeue = errors.New("nobody told how the job is run again (--requeue): if the batch system does not do so by itself, submit it again")

// ErrNoJob is the answer where there is no job that could be run again.
var ErrNoJob = errors.New("the same command goes on from there")

// Requeue implements System.
func (d *Described) Requeue(ctx context.Context, _ bool) error {
	if d.unidentifiedJob().ID == "" {
		return ErrNoJob
	}
	if d.Settings.Requeue == "" {
		return ErrNoRequeue
	}
	_, err := d.Run(ctx, nil, "/bin/sh", "-c", d.Settings.Requeue)
	return err
}

// ParseClock reads [[HOURS:]MINUTES:]SECONDS, or a duration such as 90m or 1-12:00:00.
//
// Expected errors: one that quotes anything else.
func ParseClock(text string) (time.Duration, error) {
	if d, err := usertext.ParseDuration(text); err == nil && d >= 0 {
		return d, nil
	}
	var total int64
	parts := strings.Split(text, ":")
	for _, p := range parts {
		n, err := strconv.ParseUint(p, 10, 31)
		if err != nil || len(parts) > 3 {
			return 0, fmt.Errorf("%q is no time: want SECONDS or HOURS:MINUTES:SECONDS", text)
		}
		total = total*60 + int64(n) //nolint:gosec // 31 bits
	}
	return time.Duration(total) * time.Second, nil
}

// sessionName returns a name that distinguishes our session from any other, also on other nodes and after a
// reboot.
func sessionName() (string, error) {
	sid, err := unix.Getsid(0)
	if err != nil {
		return "", fmt.Errorf("session: %w", err)
	}
	return ProcessName(sid)
}

// ProcessName is sessionName for the process with which a run has begun.
func ProcessName(pid int) (string, error) {
	boot, err := procfs.BootID()
	if err != nil {
		return "", err
	}
	// The leader may have ended; then its number stays taken as long as we are here.
	start := ""
	if st, err := procfs.ReadStat(pid); err == nil {
		start = strconv.FormatUint(st.StartTicks, 10)
	}
	return fmt.Sprintf("%s %d %s", boot, pid, start), nil
}

var notInNames = regexp.MustCompile(`[^A-Za-z0-9._-]+`)

// FileName turns any text into a file name.
func FileName(text string) string {
	name := strings.Trim(notInNames.ReplaceAllString(text, "_"), "._-")
	return name[:min(len(name), 60)]
}
