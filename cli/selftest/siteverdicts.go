package selftest

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/base/cost"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/lamd/doctor"
)

// The verdicts of lam doctor --submit.
const (
	verdictPlain      = "plain job"
	verdictProtected  = "protected job"
	verdictLoss       = "loss of a node"
	verdictRequeue    = "requeue"
	verdictLatency    = "latency"
	verdictBandwidth  = "bandwidth"
	verdictCheckpoint = "checkpoint"
	verdictHalfNode   = "half a node"
	verdictWarnings   = "warnings"
	verdictOptions    = "options"
)

// nodeFact is the key in the Facts of a verdict for ComputeNode.
const nodeFact = "compute node"

// ComputeNode returns the node that the checks among the results of ServeSubmit are of; "" for other results.
func ComputeNode(all []doctor.Result) string {
	for _, r := range all {
		if r.Check == verdictPlain && r.Facts != nil {
			return (*r.Facts)[nodeFact]
		}
	}
	return ""
}

const (
	cureCompiler = "load the modules of your MPI and its compiler, or set MPICC to its C compiler"
	cureLauncher = "set MPIEXEC to the command with which your scripts start an MPI program, such as MPIEXEC='srun --mpi=pmix'"
	cureOptions  = "after --submit, give the options that your own jobs need here, such as an account or a queue"
	cureLimits   = "after --submit, ask for a time and for nodes that this queue allows; the jobs ask for ten minutes, but one is often enough"
	cureNoise    = "lampause does not speed messages up, so the plain job was probably disturbed; repeat the test on nodes that no other job uses"
	cureReport   = "-o json before --submit shows all that the job has printed; docs/troubleshooting.md explains the messages of lam"
)

// slower is the factor from which messages get a warning. Two runs on busy or virtual nodes can differ nearly as much.
const slower = 2

// curable is an error that knows its cure.
type curable struct {
	error
	cure string
}

func (e curable) Unwrap() error { return e.error }

// siteFindings are all that the verdicts of a site follow from.
type siteFindings struct {
	request       Request
	dir, storeDir string // the user's, for the job and for its checkpoints
	launcher      string
	spares        int

	unprepared error // why no job was submitted
	plain      jobOutcome
	protected  protectedOutcome
	left       error // of the cleanup
}

func (f *siteFindings) losesNode() bool { return f.spares > 0 && f.plain.shape.nodes-f.spares > 1 }

// results returns the checks of the compute node that have found something missing, and the verdicts.
func (f *siteFindings) results() []doctor.Result {
	all := slices.DeleteFunc(slices.Clone(f.plain.checks), func(r doctor.Result) bool { return r.Status != doctor.Missing })
	if all = append(all, f.judgePlain()); cmp.Or(f.unprepared, f.plain.err) == nil {
		all = slices.Concat(all, f.judgeProtected(), f.judgeMessages(), f.judgeCheckpoint(), f.listWarnings(), f.adviseOptions())
	}
	if f.left != nil {
		all = append(all, warned("cleanup", f.left.Error(), "cancel the jobs named lam-doctor, and remove the directories lam-doctor-*"))
	}
	return all
}

func warned(name, detail, cure string) doctor.Result {
	return doctor.Result{Check: name, Verdict: true, Status: doctor.Warn, Detail: detail, Cure: cure}
}

// failedJob is the verdict on a job that has failed. cure is for an error that has none of its own.
func failedJob(name string, o jobOutcome, cure string) doctor.Result {
	r := doctor.Result{Check: name, Verdict: true, Status: doctor.Missing, Detail: o.err.Error(), Cure: cure, Output: o.output}
	if c, ok := errors.AsType[curable](o.err); ok {
		r.Cure = c.cure
	} else if errors.As(o.err, &queueTimeout{}) {
		r.Cure = "allow more time with --wait before --submit, or choose a queue for short jobs after it"
	}
	if said := quoteOutput(o.output); said != "" {
		r.Cure += ". The job has printed:" + said
	}
	return r
}

// quoteOutput returns the first lines of a job's output that do not report its progress, each indented on a new line.
func quoteOutput(output string) string {
	const most = 5
	var quoted []string
	for line := range strings.Lines(routine.ReplaceAllString(stepLine.ReplaceAllString(output, ""), "")) {
		if line = strings.Trim(line, " \t\n-=*"); line != "" && len(quoted) < most {
			quoted = append(quoted, "\n    "+usertext.Printable(line))
		}
	}
	return strings.Join(quoted, "")
}

func (f *siteFindings) judgePlain() (r doctor.Result) {
	switch o := f.plain; {
	case f.unprepared != nil:
		return failedJob(verdictPlain, jobOutcome{err: f.unprepared}, "")
	case o.err != nil && o.host == "":
		return failedJob(verdictPlain, o, "it has written nothing in "+f.dir+": run lam doctor in a directory that the compute nodes share")
	case strings.Count(o.output, "step 1 right") > 1:
		o.err = errors.New("each rank has run alone")
		r = failedJob(verdictPlain, o, f.launcher+" does not belong to the MPI of "+doctor.Compiler()+": "+cureLauncher)
	case o.err != nil:
		r = failedJob(verdictPlain, o, "this fails without lampause. The job needs 512 MB of memory on each node, and all nodes must see "+f.dir+" and reach each other. The launcher was "+f.launcher+"; for another, "+cureLauncher)
	default:
		r = passed(verdictPlain, o.shape.String()+", started by "+f.launcher)
	}
	r.Facts = &map[string]string{nodeFact: f.plain.host}
	return r
}

// String counts ranks and nodes.
func (s shape) String() string {
	return usertext.Count(s.ranks, "rank", "ranks") + " on " + usertext.Count(s.nodes, "node", "nodes")
}

// judgeProtected returns a verdict on each stage that the protected job has passed, and on the one that has failed.
func (f *siteFindings) judgeProtected() (all []doctor.Result) {
	o := f.protected
	if o.err == nil {
		all = append(all, passed(verdictProtected, o.shape.String()+": output and files equal those of the plain job"))
	} else {
		name := map[stage]string{stageCheckpoint: verdictCheckpoint, stageLoss: verdictLoss, stageRequeue: verdictRequeue}[o.stage]
		all = append(all, failedJob(cmp.Or(name, verdictProtected), o.jobOutcome, f.findCure()))
	}
	switch {
	case o.stage <= stageLoss:
		return all
	case f.losesNode():
		all = append(all, passed(verdictLoss, "it continued on a spare, "+usertext.Span(o.recovery)+" after its processes on one node were killed"))
	default:
		all = append(all, warned(verdictLoss, "not tried", "to try it, ask for three nodes, of which one becomes a spare"))
	}
	if o.stage > stageRequeue {
		all = append(all, passed(verdictRequeue, "it resumed from its last checkpoint in another run, after "+usertext.Span(o.requeue)))
	}
	return all
}

// findCure returns the cure for a protected job that has failed where the plain one did not.
func (f *siteFindings) findCure() string {
	o, verdict := f.protected, doctor.OneNode
	if f.plain.shape.nodes > 1 {
		verdict = doctor.SeveralNodes
	}
	switch {
	case f.plain.checks == nil:
		return "lam does not run on " + f.plain.host + ": install it in a directory that the compute nodes share"
	case !doctor.Healthy(f.plain.checks) && doctor.Cure(f.plain.checks, verdict) != "":
		return "mend what is missing on " + f.plain.host + ", as told above"
	case errors.Is(o.err, errWrong):
		return "do not rely on lampause in " + f.dir + ", and report this as a bug with the output of -o json before --submit"
	case o.stage == stageStart && verdict == doctor.SeveralNodes:
		return "all nodes must see lam and " + f.storeDir + ", and reach each other at the TCP and UDP ports of --lam-ports: see docs/admin.md#ports"
	}
	return cureReport
}

func (f *siteFindings) judgeMessages() []doctor.Result {
	plain, own, where := f.plain, f.protected, " between nodes"
	switch {
	case own.err != nil:
		return nil
	case plain.latency == 0 || own.latency == 0 || (plain.shape.nodes > 1) != (own.shape.nodes > 1):
		return []doctor.Result{warned(verdictLatency, "not measured", "to compare messages, ask for two nodes with a rank on each")}
	case own.shape.nodes == 1:
		where = " within a node"
	}
	all := []doctor.Result{
		passed(verdictLatency, fmt.Sprintf("%s us%s, against %s us plain: %.2f times", figure(own.latency), where, figure(plain.latency), own.latency/plain.latency)),
		passed(verdictBandwidth, fmt.Sprintf("%s MB/s%s, against %s MB/s plain: %.2f times", figure(own.rate/1e6), where, figure(plain.rate/1e6), own.rate/plain.rate)),
	}
	for i, slowdown := range []float64{own.latency / plain.latency, plain.rate / own.rate} {
		switch {
		case slowdown < 1.0/slower:
			all[i].Status, all[i].Cure = doctor.Warn, cureNoise
		case slowdown > slower:
			all[i].Status, all[i].Cure = doctor.Warn, f.cureSlowMessages()
		}
	}
	if all[0].Cure == all[1].Cure {
		all[1].Cure = ""
	}
	return all
}

func (f *siteFindings) cureSlowMessages() string {
	const meaning = "if another test confirms that, jobs that mostly wait for messages run slower under lampause here; "
	switch fabric := f.chooseFabric(); {
	case fabric != "":
		return meaning + "run this test again with " + fabric + " after --submit, which uses the site's fast network"
	case f.protected.shape.nodes == 1:
		return meaning + "docs/changes.md#mpi-settings lists the transports that lampause switches off"
	}
	return meaning + "see docs/cluster.md#network-between-nodes, and docs/rdma.md for fast networks"
}

// chooseFabric returns the option for the fast network of the site, if that works and would help.
func (f *siteFindings) chooseFabric() string {
	slow := f.protected.latency > slower*f.plain.latency || slower*f.protected.rate < f.plain.rate
	fabric := doctor.FastFabric(f.plain.checks)
	if fabric == "" || !slow || f.protected.shape.nodes < 2 || f.given("--fabric") {
		return ""
	}
	return "--fabric=" + fabric
}

func (f *siteFindings) given(option string) bool {
	return slices.ContainsFunc(f.request.Own, func(word string) bool { return strings.HasPrefix(word, option+"=") })
}

func (f *siteFindings) judgeCheckpoint() []doctor.Result {
	o := f.protected
	took := o.checkpoint.Took
	if o.checkpoint.Bytes == 0 || took == 0 || o.shape.nodes == 0 {
		return nil
	}
	rate := float64(o.checkpoint.Bytes) / took.Seconds()
	half := o.shape.memory / 2
	whole := time.Duration(float64(half) * float64(o.shape.nodes) / rate * float64(time.Second))
	every := cost.Account{}.Charge(0, cost.Guess(whole)).Interval(cost.BatchInterval, cost.NodeLife/time.Duration(o.shape.nodes))
	size := job.SizeText(half)
	if o.shape.nodes > 1 {
		size += fmt.Sprintf(" on each of %d nodes", o.shape.nodes)
	}
	return []doctor.Result{
		passed(verdictCheckpoint, fmt.Sprintf("%s MB/s to %s: %s in %s", figure(rate/1e6), f.storeDir, job.SizeText(o.checkpoint.Bytes), usertext.Span(took))),
		passed(verdictHalfNode, fmt.Sprintf("at that rate, %s take %s to write; expect a checkpoint every %s", size, usertext.Span(whole), usertext.Span(every))),
	}
}

// routine matches what even a quiet lam says of the test's own recovery, restart and checkpoints.
var routine = regexp.MustCompile(`(?m)^lam: job [^:]+: (.*; rolling back to epoch |recovered, |a checkpoint costs |\d+ (recover|restart)).*\n`)

var ownMessage = regexp.MustCompile(`(?m)^lam: .*\n`)

// listWarnings returns what lam has told a job that has ended well, apart from its progress.
func (f *siteFindings) listWarnings() []doctor.Result {
	said := quoteOutput(strings.Join(ownMessage.FindAllString(f.protected.output, -1), ""))
	if f.protected.err != nil || said == "" {
		return nil
	}
	r := warned(verdictWarnings, "lam has warned the protected job", "your jobs are likely to be told the same:"+said)
	r.Output = f.protected.output
	return []doctor.Result{r}
}

func (f *siteFindings) adviseOptions() []doctor.Result {
	if f.protected.err != nil {
		return nil
	}
	argv := slices.Concat([]string{"lam", f.request.Submit}, f.request.Own)
	if f.request.Spares < 0 && f.spares > 0 {
		argv = append(argv, "--lam-spares="+strconv.Itoa(f.spares))
	}
	if fabric := f.chooseFabric(); fabric != "" {
		argv = append(argv, fabric)
	}
	return []doctor.Result{passed(verdictOptions, commandLine(slices.Concat(argv, f.request.Options, []string{ScriptFile})))}
}

// figure returns a positive number with three digits, or as many as it has before the point.
func figure(x float64) string {
	return strconv.FormatFloat(x, 'f', max(0, 2-int(math.Floor(math.Log10(x)))), 64)
}
