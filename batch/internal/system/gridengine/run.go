package gridengine

import (
	"cmp"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/job"
)

// Exit codes of a job that Grid Engine acts on. Source: FORBID_RESCHEDULE and FORBID_APPERROR in sge_conf(5).
const (
	exitReschedule = 99
	exitErrorState = 100
)

// run implements system.Run, for a job or one task of an array.
type run struct {
	system.Detected
	config  map[string]string // of the job's shepherd
	task    string            // "" outside of an array
	started time.Time
	limit   time.Duration // 0 until it is known; it cannot change during a run
}

// Detect implements system.Detector.
func (Scheduler) Detect(ctx context.Context, d *system.Described) system.Run {
	spool := d.Getenv("SGE_JOB_SPOOL_DIR")
	config := system.ReadAssignments(filepath.Join(spool, "config"))
	pid, _ := os.ReadFile(filepath.Join(spool, "job_pid")) // then there is no such ancestor
	ancestors := host.Lineage(os.Getpid())
	at := slices.IndexFunc(ancestors, func(p int) bool { return strconv.Itoa(p) == strings.TrimSpace(string(pid)) })
	interactive := config["qrsh_control_port"] != "" || config["script_file"] == "INTERACTIVE"
	if spool == "" || at < 0 || interactive {
		return nil
	}
	r := &run{config: config, task: strings.TrimPrefix(d.Getenv("SGE_TASK_ID"), "undefined")}
	r.Detected = system.Detected{Described: d, Rules: system.Rules{Leader: ancestors[at], StopsGroup: true, RerunCodes: []int{exitReschedule, exitErrorState}}}
	if config["forbid_reschedule"] != "1" {
		r.Rules.ExitCode = exitReschedule
	}
	shepherd := ancestors[min(at+1, len(ancestors)-1)] // its prolog counts against the limit
	r.started = slices.MinFunc([]time.Time{system.StartOf(r.Rules.Leader), system.StartOf(shepherd)}, time.Time.Compare)
	d.Settings.SetDefaults(time.Minute, r.warnings(ctx)...) // the default of "notify" in queue_conf(5)
	return r
}

// Scheduler implements system.Run.
func (*run) Scheduler() system.Detector { return Scheduler{} }

// ScriptPath implements system.Run.
func (r *run) ScriptPath() string {
	if path := r.Getenv("JOB_SCRIPT"); filepath.Base(filepath.Dir(path)) == "job_scripts" {
		return path
	}
	return ""
}

// Interpreter implements system.Run. Source: shell_start_mode in queue_conf(5).
func (r *run) Interpreter(text, shell string) []string {
	if r.config["shell_start_mode"] == "unix_behavior" && strings.HasPrefix(text, "#!") {
		return nil
	}
	return []string{cmp.Or(shell, r.config["shell_path"], "/bin/sh")}
}

// warnings returns the signals that announce the end of this job's run.
func (r *run) warnings(ctx context.Context) []unix.Signal {
	signals := []unix.Signal{unix.SIGTERM, cmp.Or(system.SignalNamed(r.config["notify_kill"]), unix.SIGUSR2)}
	// SIGUSR1 comes at s_rt, and with -notify also before a suspension. The time left tells these apart.
	if r.config["notify"] == "0" {
		signals = append(signals, unix.SIGUSR1)
	} else if _, err := r.listTasks(ctx); err != nil {
		signals = append(signals, unix.SIGUSR1)
	}
	if r.config["s_vmem"] == "INFINITY" { // otherwise it may mean a lack of memory, which another run has as well
		signals = append(signals, unix.SIGXCPU)
	}
	return signals
}

// name is the number of the job, and after sep that of its task.
func (r *run) name(sep string) string {
	return strings.TrimSuffix(r.Getenv("JOB_ID")+sep+r.task, sep)
}

// Job implements system.System.
func (r *run) Job(ctx context.Context) (system.Job, error) {
	j := r.NewJob(system.JobID(r.name("_")), "")
	j.Tags, j.Appends = []string{r.name(`\D+`)}, true
	Scheduler{}.Identify(ctx, r.Client, &j)
	return j, nil
}

// Home implements system.System. Earlier releases kept checkpoints in the working directory.
func (r *run) Home() string {
	home := r.Getenv("SGE_O_WORKDIR")
	if _, err := os.Stat(filepath.Join(".lam", r.NewJob(system.JobID(r.name("_")), "").ID)); err == nil || !host.Writable(home) {
		return ""
	}
	return home
}

// listedTask is an entry of `qstat -xml`.
type listedTask struct {
	Job      string `xml:"JB_job_number"`
	Tasks    string `xml:"tasks"`
	State    string `xml:"state"`
	Requests []struct {
		Name  string `xml:"name,attr"`
		Value string `xml:",chardata"`
	} `xml:"hard_request"`
}

func (r *run) isOwn(t listedTask) bool { return t.Job == r.Getenv("JOB_ID") && t.Tasks == r.task }

// listTasks lists the user's running jobs and tasks.
func (r *run) listTasks(ctx context.Context) ([]listedTask, error) {
	text, err := ask(ctx, r.Client, "qstat", "-xml", "-r", "-s", "rs", "-u", r.config["job_owner"])
	if err != nil {
		return nil, err
	}
	var list struct {
		XMLName xml.Name     `xml:"job_info"`
		Tasks   []listedTask `xml:"queue_info>job_list"`
		InQueue []listedTask `xml:"queue_info>Queue-List>job_list"` // with -f in the user's .sge_qstat
	}
	if err := xml.Unmarshal([]byte(strings.ToValidUTF8(text, "?")), &list); err != nil {
		return nil, fmt.Errorf("output of qstat: %w", err)
	}
	return append(list.Tasks, list.InQueue...), nil
}

// Outlook implements system.System. Where nodes may not call qstat, it has only the limits in the script.
func (r *run) Outlook(ctx context.Context) (system.Outlook, error) {
	o, err := r.Described.Outlook(ctx)
	tasks, unknown := r.listTasks(ctx)
	at := slices.IndexFunc(tasks, r.isOwn)
	if at >= 0 && strings.Contains(tasks[at].State, "d") {
		o.Fate = system.Cancelled
	}
	if r.Settings.TimeLeft != "" {
		return o, err
	}
	if at >= 0 && r.limit == 0 {
		r.limit, unknown = r.timeLimit(ctx, &tasks[at])
	}
	limit := r.limit
	if limit == 0 {
		script, _ := statefile.Read(r.config["script_file"], statefile.Large) // then it names no limit
		if limit = shortestLimit(strings.Join(directive.FindAllString(string(script), -1), "\n")); limit == system.Unlimited {
			return o, cmp.Or(unknown, errors.New("qstat does not list the job as running"))
		}
	}
	if limit != system.Unlimited {
		o.Left = limit - time.Since(r.started)
	}
	return o, nil
}

// timeLimit returns the shortest time limit of a task and its queue.
func (r *run) timeLimit(ctx context.Context, t *listedTask) (time.Duration, error) {
	text, err := ask(ctx, r.Client, "qstat", "-F", "h_rt,s_rt", "-q", r.config["queue"]+"@"+r.config["host"])
	if err != nil {
		return 0, err
	}
	limits := queueValue.FindAllString(text, -1)
	for _, request := range t.Requests {
		limits = append(limits, request.Name+"="+request.Value)
	}
	return shortestLimit(strings.Join(limits, "\n")), nil
}

var (
	directive  = regexp.MustCompile(`(?m)^#\$[^#\n]*`)
	queueValue = regexp.MustCompile(`(?m)^\s+\w\w:\S+`)
	limitValue = regexp.MustCompile(`\b[hs]_rt=([0-9:]+)`)
)

// shortestLimit returns the least h_rt or s_rt in text. Their form is [[DAYS:]HOURS:MINUTES:]SECONDS, where an
// empty field is 0.
func shortestLimit(text string) time.Duration {
	units := []time.Duration{time.Second, time.Minute, time.Hour, 24 * time.Hour}
	shortest := system.Unlimited
	for _, m := range limitValue.FindAllStringSubmatch(text, -1) {
		fields, limit := strings.Split(m[1], ":"), 0.0
		for i := range min(len(fields), len(units)) {
			n, _ := strconv.ParseFloat(fields[len(fields)-1-i], 64)
			limit += n * float64(units[i])
		}
		if limit > 0 && limit < float64(shortest) {
			shortest = time.Duration(limit)
		}
	}
	return shortest
}

// Prepare implements system.System.
func (r *run) Prepare(context.Context) error {
	if r.Rules.ExitCode == 0 {
		return errors.New("this site does not let jobs reschedule themselves (FORBID_RESCHEDULE)")
	}
	return nil
}

// Requeue implements system.System.
func (r *run) Requeue(ctx context.Context, _ bool) error {
	if o, _ := r.Outlook(ctx); o.Fate == system.Cancelled { // that holds also without a time limit
		return system.ErrCancelled
	}
	if r.Rules.ExitCode == 0 {
		return system.ErrResubmit
	}
	if hosts, _ := r.Hosts(ctx); len(hosts) > 1 { // then there is one
		r.reschedule(ctx)
	}
	return nil
}

// reschedule has the qmaster run a parallel job again. After the exit code alone, it would never place the job on
// its other hosts again: it waits for them to report the end of a run that they have forgotten.
func (r *run) reschedule(ctx context.Context) {
	_, _ = ask(ctx, r.Client, "qalter", "-r", "y", r.Getenv("JOB_ID")) // qmod reports a job that may not run again
	if _, err := ask(ctx, r.Client, "qmod", "-rj", r.ID()); err != nil {
		r.Warn("the job exits with %d, after which Grid Engine may keep it off this run's other hosts; ask the site to make its nodes submit hosts: %v", exitReschedule, err)
	}
}

// PolledLimit returns the limits in the shepherd's configuration. What counts as vmem differs between the variants
// of Grid Engine. Source: queue_conf(5).
func (r *run) PolledLimit(context.Context, func(string)) job.PolledLimit {
	least := func(names ...string) (bytes int64) {
		for _, name := range names {
			text := r.config[name]
			if strings.ContainsAny(text, "kmgt") { // powers of 1000
				text += "B"
			}
			if n, err := job.ParseSize(text); err == nil { // else INFINITY
				bytes = min(cmp.Or(bytes, n), n)
			}
		}
		return bytes
	}
	return job.PolledLimit{Resident: least("h_rss", "s_rss", "h_vmem", "s_vmem"), Virtual: least("h_vmem", "s_vmem"), Root: r.Rules.Leader}
}
