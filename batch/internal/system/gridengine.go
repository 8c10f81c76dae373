package system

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
	"github.com/lampause/lampause/internal/host/statefile"
)

// Exit codes of a job that Grid Engine acts on. Source: FORBID_RESCHEDULE and FORBID_APPERROR in sge_conf(5).
const (
	gridReschedule = 99
	gridErrorState = 100
)

// gridEngine is a job of Grid Engine, or one task of an array.
type gridEngine struct {
	detected
	config  map[string]string // of the job's shepherd
	task    string            // "" outside of an array
	started time.Time
	limit   time.Duration // 0 until it is known; it cannot change during a run
}

func detectGridEngine(ctx context.Context, d *described) System {
	spool := d.getenv("SGE_JOB_SPOOL_DIR")
	config := readAssignments(filepath.Join(spool, "config"))
	pid, _ := os.ReadFile(filepath.Join(spool, "job_pid")) // then there is no such ancestor
	ancestors := host.Lineage(os.Getpid())
	at := slices.IndexFunc(ancestors, func(p int) bool { return strconv.Itoa(p) == strings.TrimSpace(string(pid)) })
	interactive := config["qrsh_control_port"] != "" || config["script_file"] == "INTERACTIVE"
	if spool == "" || at < 0 || interactive {
		return nil
	}
	g := &gridEngine{config: config, task: strings.TrimPrefix(d.getenv("SGE_TASK_ID"), "undefined")}
	g.detected = detected{d, Rules{Leader: ancestors[at], StopsGroup: true, RerunCodes: []int{gridReschedule, gridErrorState}}}
	g.rules.Nodes, _ = strconv.Atoi(d.getenv("NHOSTS"))
	if config["forbid_reschedule"] != "1" {
		g.rules.ExitCode = gridReschedule
	}
	shepherd := ancestors[min(at+1, len(ancestors)-1)] // its prolog counts against the limit
	g.started = slices.MinFunc([]time.Time{startOf(g.rules.Leader), startOf(shepherd)}, time.Time.Compare)
	d.s.setDefaults(time.Minute, g.warnings(ctx)...) // the default of "notify" in queue_conf(5)
	return g
}

// readAssignments reads the NAME=VALUE lines of a file; none if it cannot be read.
func readAssignments(path string) map[string]string {
	text, _ := statefile.Read(path, statefile.Small)
	values := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if name, value, ok := strings.Cut(line, "="); ok {
			values[strings.TrimSpace(name)] = strings.TrimSpace(value)
		}
	}
	return values
}

// warnings returns the signals that announce the end of this job's run.
func (g *gridEngine) warnings(ctx context.Context) []unix.Signal {
	signals := []unix.Signal{unix.SIGTERM, cmp.Or(SignalNamed(g.config["notify_kill"]), unix.SIGUSR2)}
	// SIGUSR1 comes at s_rt, and with -notify also before a suspension. The time left tells these apart.
	if g.config["notify"] == "0" {
		signals = append(signals, unix.SIGUSR1)
	} else if _, err := g.tasks(ctx); err != nil {
		signals = append(signals, unix.SIGUSR1)
	}
	if g.config["s_vmem"] == "INFINITY" { // otherwise it may mean a lack of memory, which another run has as well
		signals = append(signals, unix.SIGXCPU)
	}
	return signals
}

// name is the number of the job, and after sep that of its task.
func (g *gridEngine) name(sep string) string {
	return strings.TrimSuffix(g.getenv("JOB_ID")+sep+g.task, sep)
}

// Job implements System.
func (g *gridEngine) Job(ctx context.Context) (Job, error) {
	j := g.job(JobID(g.name("_")), "")
	j.Tags, j.Appends = []string{g.name(`\D+`)}, true
	g.identify(ctx, &j)
	return j, nil
}

// Home implements System. Earlier releases kept checkpoints in the working directory.
func (g *gridEngine) Home() string {
	home := g.getenv("SGE_O_WORKDIR")
	if _, err := os.Stat(filepath.Join(".lam", g.job(JobID(g.name("_")), "").ID)); err == nil || !host.Writable(home) {
		return ""
	}
	return home
}

// gridTask is an entry of `qstat -xml`.
type gridTask struct {
	Job      string `xml:"JB_job_number"`
	Tasks    string `xml:"tasks"`
	State    string `xml:"state"`
	Requests []struct {
		Name  string `xml:"name,attr"`
		Value string `xml:",chardata"`
	} `xml:"hard_request"`
}

// tasks lists the user's running jobs and tasks.
func (g *gridEngine) tasks(ctx context.Context) ([]gridTask, error) {
	text, err := g.command(ctx, "qstat", "-xml", "-r", "-s", "rs", "-u", g.config["job_owner"])
	if err != nil {
		return nil, err
	}
	var list struct {
		XMLName xml.Name   `xml:"job_info"`
		Tasks   []gridTask `xml:"queue_info>job_list"`
		InQueue []gridTask `xml:"queue_info>Queue-List>job_list"` // with -f in the user's .sge_qstat
	}
	if err := xml.Unmarshal([]byte(strings.ToValidUTF8(text, "?")), &list); err != nil {
		return nil, fmt.Errorf("output of qstat: %w", err)
	}
	return append(list.Tasks, list.InQueue...), nil
}

// Outlook implements System. Where nodes may not call qstat, it has only the limits in the script.
func (g *gridEngine) Outlook(ctx context.Context) (Outlook, error) {
	o, err := g.described.Outlook(ctx)
	tasks, unknown := g.tasks(ctx)
	at := slices.IndexFunc(tasks, func(t gridTask) bool { return t.Job == g.getenv("JOB_ID") && t.Tasks == g.task })
	if at >= 0 && strings.Contains(tasks[at].State, "d") {
		o.Fate = Cancelled
	}
	if g.s.TimeLeft != "" {
		return o, err
	}
	if at >= 0 && g.limit == 0 {
		g.limit, unknown = g.timeLimit(ctx, &tasks[at])
	}
	limit := g.limit
	if limit == 0 {
		script, _ := statefile.Read(g.config["script_file"], statefile.Large) // then it names no limit
		if limit = shortestLimit(strings.Join(gridDirective.FindAllString(string(script), -1), "\n")); limit == Unlimited {
			return o, cmp.Or(unknown, errors.New("qstat does not list the job as running"))
		}
	}
	if limit != Unlimited {
		o.Left = limit - time.Since(g.started)
	}
	return o, nil
}

// timeLimit returns the shortest time limit of a task and its queue.
func (g *gridEngine) timeLimit(ctx context.Context, t *gridTask) (time.Duration, error) {
	text, err := g.command(ctx, "qstat", "-F", "h_rt,s_rt", "-q", g.config["queue"]+"@"+g.config["host"])
	if err != nil {
		return 0, err
	}
	limits := gridQueueValue.FindAllString(text, -1)
	for _, r := range t.Requests {
		limits = append(limits, r.Name+"="+r.Value)
	}
	return shortestLimit(strings.Join(limits, "\n")), nil
}

var (
	gridDirective  = regexp.MustCompile(`(?m)^#\$[^#\n]*`)
	gridQueueValue = regexp.MustCompile(`(?m)^\s+\w\w:\S+`)
	gridLimit      = regexp.MustCompile(`\b[hs]_rt=([0-9:]+)`)
)

// shortestLimit returns the least h_rt or s_rt in text. Their form is [[DAYS:]HOURS:MINUTES:]SECONDS, where an
// empty field is 0.
func shortestLimit(text string) time.Duration {
	units := []time.Duration{time.Second, time.Minute, time.Hour, 24 * time.Hour}
	shortest := Unlimited
	for _, m := range gridLimit.FindAllStringSubmatch(text, -1) {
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

// Prepare implements System.
func (g *gridEngine) Prepare(context.Context) error {
	if g.rules.ExitCode == 0 {
		return errors.New("this site does not let jobs reschedule themselves (FORBID_RESCHEDULE)")
	}
	return nil
}

// Requeue implements System.
func (g *gridEngine) Requeue(ctx context.Context, _ bool) error {
	if o, _ := g.Outlook(ctx); o.Fate == Cancelled { // that holds also without a time limit
		return ErrCancelled
	}
	if g.rules.ExitCode == 0 {
		return ErrResubmit
	}
	return nil
}
