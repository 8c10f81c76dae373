package lsf

import (
	"context"
	"io"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// run implements system.Run, for a job or one task of an array.
type run struct {
	system.Detected
	file    string // the shell script that LSF has made of the job
	script  bool   // the job has a script, and not only a command
	started time.Time
	killed  chan os.Signal // not empty after a signal of bkill
	known   *system.Job
	once    system.Once
}

// Detect implements system.Detector. The shell that runs the job file starts a script as FILE.shell.
func (Scheduler) Detect(_ context.Context, d *system.Described) system.Run {
	r := &run{file: d.Getenv("LSB_JOBFILENAME"), killed: make(chan os.Signal, 1)}
	leader := 0
	for _, pid := range host.Lineage(os.Getpid()) {
		line, _ := procfs.Read(pid, "cmdline") // it may be another user's
		switch argv := strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00"); {
		case slices.Contains(argv, r.file+".shell"):
			leader, r.script = pid, true
		case !r.script && len(argv) == 2 && argv[1] == r.file:
			leader = pid
		}
	}
	name, err := system.ProcessName(leader) // jobs share the session of the daemon
	if d.Getenv("LSB_JOBID") == "" || r.file == "" || d.Getenv("LSB_INTERACTIVE") == "Y" || leader == 0 || err != nil {
		return nil
	}
	r.Detected, r.started, d.RunName = system.Detected{Described: d, Rules: system.Rules{Leader: leader, StopsGroup: true}}, system.StartOf(leader), name
	signal.Notify(r.killed, unix.SIGINT, unix.SIGTERM)
	d.Settings.SetDefaults(system.DefaultGrace, unix.SIGUSR2, unix.SIGINT, unix.SIGTERM) // the default of JOB_TERMINATE_INTERVAL
	return r
}

// Scheduler implements system.Run.
func (*run) Scheduler() system.Detector { return Scheduler{} }

// ScriptPath implements system.Run.
func (r *run) ScriptPath() string {
	if r.script {
		return r.file + ".shell"
	}
	return ""
}

// Interpreter implements system.Run.
func (*run) Interpreter(text, _ string) []string {
	if strings.HasPrefix(text, "#!") {
		return nil
	}
	return []string{"/bin/sh"}
}

// Home implements system.System.
func (r *run) Home() string { return r.Getenv("LS_SUBCWD") }

// Job implements system.System.
func (r *run) Job(ctx context.Context) (system.Job, error) {
	if r.known != nil {
		return *r.known, nil
	}
	j := r.NewJob(system.JobID(r.Getenv("LSB_JOBID")+"_"+taskOf(r.Client)), "")
	j.Sweeps, j.OutputKeys = true, map[string]string{}
	for _, o := range j.Outputs {
		if stream, spooled := r.findSpooled(o.Path); spooled {
			j.OutputKeys[o.Path] = "lsf:" + stream
		}
	}
	Scheduler{}.Identify(ctx, r.Client, &j)
	r.known = &j
	return j, nil
}

// findSpooled reports whether a path is that of the file in which LSF collects the stream "out" or "err".
func (r *run) findSpooled(path string) (stream string, _ bool) {
	for _, stream := range []string{"out", "err"} {
		if path == host.Resolved(r.file+"."+stream) {
			return stream, true
		}
	}
	return "", false
}

// The time left in the output of bjobs -o time_left, and the limit in that of bjobs -l.
var (
	timeLeft = regexp.MustCompile(`^\s*(\d+):(\d+) L`)
	runLimit = regexp.MustCompile(`(?m)^ *((?:[A-Z]+LIMIT +)*)RUNLIMIT\b.*\n(.*)`)
	minutes  = regexp.MustCompile(`([\d.]+) min`)
)

// Outlook implements system.System. volclava has no time_left.
func (r *run) Outlook(ctx context.Context) (system.Outlook, error) {
	o, err := r.Described.Outlook(ctx)
	if r.Settings.TimeLeft != "" {
		return o, err
	}
	left, _ := ask(ctx, r.Client, "bjobs", "-noheader", "-o", "time_left", r.ID()) // the next call reports a silent server
	if m := timeLeft.FindStringSubmatch(left); m != nil {
		o.Left, err = time.ParseDuration(m[1] + "h" + m[2] + "m")
		return o, err
	}
	record, err := ask(ctx, r.Client, "bjobs", "-l", r.ID())
	if limit := parseRunLimit(record); limit > 0 {
		o.Left = limit - time.Since(r.started)
	}
	return o, err
}

// parseRunLimit returns the RUNLIMIT in the output of bjobs -l; 0 for none. It stands below its name, and after
// a CPULIMIT, which is in minutes, too.
func parseRunLimit(record string) time.Duration {
	m := runLimit.FindStringSubmatch(record)
	if m == nil {
		return 0
	}
	values, at := minutes.FindAllStringSubmatch(m[2], -1), strings.Count(m[1], "CPULIMIT")
	if at >= len(values) {
		return 0
	}
	n, _ := strconv.ParseFloat(values[at][1], 64) // 0 then
	return time.Duration(n * float64(time.Minute))
}

// Requeue implements system.System. A signal before the time limit means bkill, or that LSF requeues the job by itself.
func (r *run) Requeue(ctx context.Context, _ bool) error {
	if len(r.killed) > 0 {
		return system.ErrResubmit
	}
	j, _ := r.Job(ctx) // it has no error
	err := r.once(ctx, j, func(string) (system.Identity, error) {
		if _, err := ask(ctx, r.Client, "brequeue", r.ID()); len(r.killed) == 0 { // its signal may reach brequeue, too
			return system.Identity{}, err
		}
		return system.Identity{}, nil
	})
	if err == nil {
		r.withdrawOutput()
	}
	return err
}

// ShareSuccessor is what system.ShareSuccessor calls.
func (r *run) ShareSuccessor(once system.Once) { r.once = once }

// withdrawOutput empties the spooled output. LSF appends that of every run to the user's files, and the next run
// begins with all output so far.
func (r *run) withdrawOutput() {
	for fd, f := range map[int]*os.File{1: os.Stdout, 2: os.Stderr} {
		if _, spooled := r.findSpooled(host.Target(os.Getpid(), fd)); spooled && f.Truncate(0) == nil {
			_, _ = f.Seek(0, io.SeekStart) // a regular file
		}
	}
}
