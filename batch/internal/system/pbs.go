package system

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Variables of a successor job.
const (
	chainVariable       = "LAM_PBS_CHAIN" // Job.ID of the first job
	predecessorVariable = "LAM_PBS_AFTER" // PBS_JOBID of the one before
)

// pbs is a job of PBS Professional, OpenPBS or Torque. Only operators may run a job again there, so the next
// run is a new job (pbs_successor.go).
type pbs struct {
	detected
	id         string
	started    time.Time
	env        []string       // that PBS gave the job
	terminated chan os.Signal // not empty after SIGTERM
	known      *Job

	once Once
}

func detectPBS(_ context.Context, d *described) System {
	leader := sessionLeader()
	if d.getenv("PBS_ENVIRONMENT") != "PBS_BATCH" || d.getenv("PBS_JOBID") == "" || leader == 0 {
		return nil
	}
	nodes, _ := statefile.Read(d.getenv("PBS_NODEFILE"), statefile.Large) // only for a warning
	p := &pbs{id: d.getenv("PBS_JOBID"), started: startOf(leader), terminated: make(chan os.Signal, 1)}
	p.detected = detected{d, Rules{Leader: leader, Nodes: len(slices.Compact(slices.Sorted(strings.FieldsSeq(string(nodes)))))}}
	if p.env, _ = procfs.Environ(leader); !slices.Contains(p.env, "PBS_JOBID="+p.id) {
		return nil // the job's processes are in another session
	}
	signal.Notify(p.terminated, unix.SIGTERM)
	d.s.setDefaults(defaultGrace, unix.SIGTERM) // the default of kill_delay
	return p
}

var pbsAttribute = regexp.MustCompile(`^    ([\w.-]+) = (.*)`)

// pbsAttributes reads the output of `qstat -f`, which continues long values after a tab.
func pbsAttributes(text string) map[string]string {
	attrs, name := map[string]string{}, ""
	for line := range strings.SplitSeq(strings.ReplaceAll(strings.TrimRight(text, "\n"), "\n\t", ""), "\n") {
		if m := pbsAttribute.FindStringSubmatch(line); m != nil && attrs[m[1]] == "" {
			name, attrs[m[1]] = m[1], m[2]
		} else if name != "" { // of an exported shell function
			attrs[name] += "\n" + line
		}
	}
	return attrs
}

func submitArguments(attrs map[string]string) string {
	return attrs["Submit_arguments"] + attrs["submit_args"] // the latter is Torque's
}

// pbsOutput matches the names that PBS gives to output files, in its spool directory or elsewhere.
var pbsOutput = regexp.MustCompile(`\.(OU|ER|[oe][0-9]+([.-][0-9]+)?)$`)

// Job implements System.
func (p *pbs) Job(ctx context.Context) (Job, error) {
	if p.known != nil {
		return *p.known, nil
	}
	chain, err := p.chain(ctx)
	if err != nil {
		return Job{}, err
	}
	j := p.job(JobID(p.id), chain)
	j.Sweeps, j.Successor, j.outputKeys = chain == "", chain != "", map[string]string{}
	for _, o := range j.Outputs {
		if m := pbsOutput.FindStringSubmatch(o.Path); m != nil {
			j.outputKeys[o.Path] = "pbs:" + strings.ToLower(m[1][:1])
		}
	}
	if p.identify(ctx, &j); j.Unidentified == nil {
		p.known = &j
	}
	return j, nil
}

// chain returns the ID of the first job if this one is a successor.
func (p *pbs) chain(ctx context.Context) (string, error) {
	if p.getenv(chainVariable) == "" {
		return "", nil
	}
	attrs, err := p.attributes(ctx, p.id)
	if err != nil || !strings.Contains(submitArguments(attrs), chainVariable) { // inherited, by qsub -V in a successor
		return "", err
	}
	// No job can depend on a subjob, whose output must not be delivered after ours.
	if before := p.getenv(predecessorVariable); isSubjob(before) {
		if status, err := p.Query(ctx, PBSIdentity(before)); !status.Ended {
			return "", cmp.Or(err, fmt.Errorf("job %s has not ended", before))
		}
	}
	return JobID(p.getenv(chainVariable)), nil
}

func isSubjob(id string) bool { return strings.Contains(id, "[") }

// Outlook implements System.
func (p *pbs) Outlook(ctx context.Context) (Outlook, error) {
	o, err := p.described.Outlook(ctx)
	if p.s.TimeLeft != "" {
		return o, err
	}
	attrs, err := p.attributes(ctx, p.id)
	if err == nil {
		o.Left, err = pbsLeft(attrs, p.started)
	}
	return o, err
}

// longestPrologue bounds how long before its first process a job can have started.
const longestPrologue = 15 * time.Minute

// pbsLeft returns the time left to a job whose first process started then. resources_used.walltime would be
// up to two minutes old. stime is by the server's clock, so it counts only where it is plausible.
func pbsLeft(attrs map[string]string, started time.Time) (time.Duration, error) {
	text, limited := attrs["Resource_List.walltime"]
	if !limited {
		return Unlimited, nil
	}
	limit, err := clock(text)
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
