package mpirun

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lampause/lampause/internal/api/hostfile"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
)

// program is one of the programs of a command line; most have only one.
type program struct {
	ranks   int      // 0: not given
	exports []string // KEY or KEY=value, in order
	own     []string // the same, and not for the programs that follow
	envNone bool
	envList []string // nil: all
	dir     string
	words   []string // the program and its arguments
}

// options is a parsed command line.
type options struct {
	program           // the first
	more    []program // those after ":"
	places
	configFile   string
	timeout      time.Duration
	hostList     string
	hostFile     string
	hosts        []hostfile.Entry // what one of these two names
	private      bool             // no cluster is booted, so the job gets its own
	style        style
	idle         []string // messages about options that have no effect
	quiet        bool
	verbose      bool
	noStdin      bool
	stdinRank    int
	help         bool
	version      bool
	name         string
	spares       int
	usualRanks   int // Process.Ranks
	ckpt         time.Duration
	ckptSet      bool
	ckptAuto     bool
	ckptSignal   string // "": none
	onFailure    string
	onFailureSet bool
	noSpare      string
	warmSpare    string
	noQuorum     time.Duration // 0: wait
	replicas     int
	files        string
	filesDirs    []string
	filesExempt  []string
	asideLimit   int64
	backing      string
	output       string
	crashRetries int
	class        string // "": normal
	preflight    bool
	fabric       string // "": none

	libraryDir string            // as given; "": none
	substitute mpilib.Substitute // found there
}

// everywhere reports whether a number of ranks per node was given, but no total.
func (o *options) everywhere() bool { return o.ppn > 0 && o.ranks == 0 && len(o.more) == 0 }

func defaults() options {
	return options{
		places: places{mapBy: job.MapByBlock}, ckpt: usualInterval, ckptAuto: true, onFailure: job.OnFailurePause,
		noSpare: job.NoSpareWait, replicas: 2, files: string(job.FilesUndo), output: job.OutputLive,
	}
}

// option is one flag. Single and double dashes mean the same, as MPI users
// write both; every name is accepted with "NAME VALUE" and, if it has one
// value, with "NAME=VALUE".
type option struct {
	names  []string // the first is shown in help
	values []string // placeholders of the values
	help   string   // "" hides it
	env    string   // LAM_ variable that presets it
	each   bool     // may be given for every program of a command line
	set    func(o *options, v []string) error
}

func one(f func(o *options, v string) error) func(*options, []string) error {
	return func(o *options, v []string) error { return f(o, v[0]) }
}

func flag(f func(o *options)) func(*options, []string) error {
	return func(o *options, _ []string) error { f(o); return nil }
}

// table lists the flags, in the order of the help text.
func table() []option {
	return slices.Concat(launchOptions(), hostOptions(), placeOptions(), outputOptions(), habits(), retiredOptions(), lamOptions())
}

// hostOptions say where a job runs, whoever starts its ranks.
func hostOptions() []option {
	return []option{
		{names: []string{"H", "host", "hosts"}, values: []string{"LIST"}, help: "nodes to use: n1,n2:4,n[3-5]", set: one(func(o *options, v string) error {
			o.hostList = v
			return nil
		})},
		{names: []string{"f", "hostfile", "machinefile", "default-hostfile"}, values: []string{"FILE"}, help: "nodes to use, one per line: n1:4, \"n1 slots=4\", n[1-3,5], \"n5 spare\"", set: one(func(o *options, v string) error {
			o.hostFile = v
			return nil
		})},
	}
}

func launchOptions() []option {
	return []option{
		{names: []string{"n", "np", "c"}, each: true, values: []string{"N"}, help: "number of ranks (default: what -ppn or the slots of -H and -f ask for, else 1)", set: one(func(o *options, v string) (err error) {
			o.ranks, err = number(v, "ranks", 1, job.MaxRanks)
			return err
		})},
		{names: []string{"x"}, each: true, values: []string{"VAR[=VALUE]"}, help: "set a variable of the ranks, or pass one on", set: one(export)},
		{names: []string{"genv"}, each: true, values: []string{"VAR", "VALUE"}, help: "set a variable of the ranks", set: func(o *options, v []string) error {
			return export(o, strings.Join(v, "="))
		}},
		{names: []string{"env"}, each: true, values: []string{"VAR", "VALUE"}, help: "the same, but not for the programs after this one", set: func(o *options, v []string) error {
			return ownExport(o, strings.Join(v, "="))
		}},
		{names: []string{"genvall", "envall"}, each: true, help: "pass the whole environment on (the default)", set: flag(func(o *options) { o.envNone, o.envList = false, nil })},
		{names: []string{"genvnone", "envnone"}, each: true, help: "pass on only the variables of -x and -genv", set: flag(func(o *options) { o.envNone = true })},
		{names: []string{"genvlist", "envlist"}, each: true, values: []string{"VAR,..."}, help: "pass only these on", set: one(func(o *options, v string) error {
			o.envList = strings.Split(v, ",")
			return nil
		})},
		{names: []string{"wdir", "wd"}, each: true, values: []string{"DIR"}, help: "working directory of the ranks (default: this one)", set: one(func(o *options, v string) error {
			o.dir = v
			return nil
		})},
		{names: []string{"configfile", "app"}, values: []string{"FILE"}, help: "read the programs from FILE, one per line, with their options", set: one(func(o *options, v string) error {
			o.configFile = v
			return nil
		})},
		{names: []string{"timeout"}, values: []string{"SECONDS"}, help: "end the job with 110 after this time, which may also be a duration; counts only while mpirun runs [MPIEXEC_TIMEOUT]", set: one(func(o *options, v string) (err error) {
			o.timeout, err = timeLimit(v)
			return err
		})},
		{names: []string{"q", "quiet"}, help: "do not report recoveries", set: flag(func(o *options) { o.quiet = true })},
		{names: []string{"v", "verbose"}, help: "print the job's number", set: flag(func(o *options) { o.verbose = true })},
		{names: []string{"h", "help"}, help: "print this", set: flag(func(o *options) { o.help = true })},
		{names: []string{"V", "version"}, help: "print the version", set: flag(func(o *options) { o.version = true })},
	}
}

func lamOptions() []option {
	return slices.Concat([]option{
		{names: []string{"spares"}, values: []string{"N"}, env: "LAM_SPARES", help: "spare nodes required at the start (default 0: use those available)", set: one(func(o *options, v string) (err error) {
			o.spares, err = number(v, "spares", 0, job.MaxRanks)
			return err
		})},
		{names: []string{"ckpt-interval"}, values: []string{"TIME|auto|off"}, env: "LAM_CKPT_INTERVAL", help: "time between checkpoints (default auto: 30s, or more to keep the job within 2 % of its run time without them)", set: one(interval)},
		{names: []string{"ckpt-signal"}, values: []string{"USR1|USR2|TSTP|none"}, env: "LAM_CKPT_SIGNAL", help: "signal to mpirun that takes a checkpoint of the job; the ranks do not get it (default none)", set: one(func(o *options, v string) error {
			return word(&o.ckptSignal, strings.TrimPrefix(v, "SIG"), job.CkptSignals()...)
		})},
		{names: []string{"on-failure"}, values: []string{"pause|restart|abort"}, env: "LAM_ON_FAILURE", help: "when a node dies: pause the job and replace it, restart from images, or end (default pause, with fewer than 3 living nodes abort)", set: one(func(o *options, v string) error {
			o.onFailureSet = true
			return word(&o.onFailure, v, job.OnFailurePause, job.OnFailureRestart, job.OnFailureAbort)
		})},
		{names: []string{"no-spare"}, values: []string{"wait|share|abort"}, env: "LAM_NO_SPARE", help: "when no spare is left: wait for one, run more slowly on the remaining nodes until one is free, or end with a usable checkpoint (default wait)", set: one(func(o *options, v string) error {
			return word(&o.noSpare, v, job.NoSpareWait, job.NoSpareShare, job.NoSpareAbort)
		})},
		{names: []string{"warm-spare"}, values: []string{"auto|always|never"}, env: "LAM_WARM_SPARE", help: "whether a spare loads large checkpoints into its memory, for faster recoveries and moves (default auto: unless it shares cores with ranks, as local nodes do)", set: one(func(o *options, v string) error {
			return word(&o.warmSpare, v, job.WarmSpareAuto, job.WarmSpareAlways, job.WarmSpareNever)
		})},
		{names: []string{"class"}, values: []string{"low|normal|urgent"}, env: "LAM_CLASS", help: "an urgent job that lacks slots pauses low jobs, newest first, until it ends; they keep their memory. Only the cluster's owner and urgent_group may start urgent jobs (default normal)", set: one(func(o *options, v string) error {
			return word(&o.class, v, job.ClassLow, job.ClassNormal, job.ClassUrgent)
		})},
		{names: []string{"no-quorum"}, values: []string{"wait|abort[:TIME]"}, env: "LAM_NO_QUORUM", help: "while the cluster has no quorum: wait, or end with a usable checkpoint after TIME, 10m unless given. With abort, losing contact with mpirun for that long also ends the job (default wait)", set: one(patience)},
		{names: []string{"replicas"}, values: []string{"K"}, env: "LAM_REPLICAS", help: "nodes that hold each image; K-1 may be lost at once (default 2)", set: one(func(o *options, v string) (err error) {
			o.replicas, err = number(v, "replicas", 1, 8)
			return err
		})},
		{names: []string{"files"}, values: []string{"undo|truncate|seek|verify|save"}, env: "LAM_FILES", help: "what a recovery does to the program's files; see below (default undo)", set: one(func(o *options, v string) error {
			return word(&o.files, v, job.FilePolicies()...)
		})},
		{names: []string{"files-dir"}, values: []string{"DIR"}, help: "cover DIR from the start, also if it is a cache or temporary (repeatable)", set: one(func(o *options, v string) error {
			o.filesDirs = append(o.filesDirs, v)
			return nil
		})},
		{names: []string{"files-exempt"}, values: []string{"PATTERN"}, help: "never roll back or report matching files and directories; a PATTERN with a slash matches paths, others match names (repeatable)", set: one(func(o *options, v string) error {
			o.filesExempt = append(o.filesExempt, v)
			return nil
		})},
		{names: []string{"files-aside-limit"}, values: []string{"SIZE"}, help: "limit for data that rollbacks set aside (default: the room on the disk)", set: one(func(o *options, v string) (err error) {
			o.asideLimit, err = job.ParseSize(v)
			return err
		})},
		{names: []string{"backing"}, values: []string{"auto|copy|fork|disk"}, env: "LAM_BACKING", help: "auto and copy: copy changed memory while the ranks are stopped; fork: write it from a fork while they run, for a shorter stall at a higher cost; disk: as fork, and never hold a copy (default auto)", set: one(func(o *options, v string) error {
			return word(&o.backing, v, "auto", "copy", "fork", "disk")
		})},
		{names: []string{"output"}, values: []string{"live|committed"}, env: "LAM_OUTPUT", help: "print output at once, or exactly once: with the checkpoint that covers it (default live)", set: one(func(o *options, v string) error {
			return word(&o.output, v, job.OutputLive, job.OutputCommitted)
		})},
		{names: []string{"crash-retries"}, values: []string{"N"}, env: "LAM_CRASH_RETRIES", help: "how often a crash of the program itself is recovered (default 0)", set: one(func(o *options, v string) (err error) {
			o.crashRetries, err = number(v, "retries", 0, 1000)
			return err
		})},
		{names: []string{"preflight"}, help: "take a first checkpoint at once and rebuild it on trial; end if either fails", set: flag(func(o *options) { o.preflight = true })},
	}, networkOptions(), []option{
		{names: []string{launcherOption}, values: []string{"auto|pmi|openmpi|hydra|none"}, env: "LAM_LAUNCHER", help: "what starts the ranks; see below (default auto: detected from the program)", set: one(func(o *options, v string) error {
			if slices.Contains(strings.Fields(hydraLaunchers), v) {
				o.unused(launcherOption+" "+v, daemonsStart)
				return nil
			}
			var was string // launcherFor has read it
			return word(&was, v, launcherAuto, launcherPMI, job.LauncherOpenMPI, job.LauncherHydra, job.LauncherNone)
		})},
		{names: []string{"name"}, values: []string{"NAME"}, help: "name of the job in listings (default: the program's)", set: one(func(o *options, v string) error {
			if v == "" || len(v) > job.MaxNameLen {
				return fmt.Errorf("%q: 1 to %d bytes", v, job.MaxNameLen)
			}
			o.name = v
			return nil
		})},
	})
}

// networkOptions are those of lamOptions that choose what carries messages between nodes.
func networkOptions() []option {
	return []option{
		{names: []string{"fabric"}, values: []string{"ofi|rdma|socket|off"}, env: "LAM_FABRIC", help: "send MPI's messages through lampause's libfabric provider: over the site's libfabric, over InfiniBand or RoCE with lampause's own verbs code, or over TCP. The MPI must load libfabric.so.1; see docs/rdma.md (default off)", set: one(setFabric)},
		{names: []string{libraryOption}, values: []string{"DIR"}, help: "with --fabric: give programs of an MPICH without libfabric the MPI libraries in DIR in place of their own; see docs/rdma.md", set: one(func(o *options, v string) error {
			o.libraryDir = v
			return nil
		})},
	}
}

func number(v, what string, low, high int) (int, error) {
	n, err := strconv.Atoi(v)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("%q is not a number of %s (%d..%d)", v, what, low, high)
	}
	return n, nil
}

func word(to *string, v string, words ...string) error {
	for _, w := range words {
		if v == w {
			*to = v
			return nil
		}
	}
	return fmt.Errorf("%q is not one of %s", v, strings.Join(words, ", "))
}

// timeLimit reads a number of seconds, or a duration; -1 is none, as for hydra.
func timeLimit(v string) (time.Duration, error) {
	if v == "-1" || v == "" {
		return 0, nil
	}
	if d, err := usertext.ParseDuration(v); err == nil && d > 0 {
		return d, nil
	}
	n, err := number(v, "seconds", 1, 1<<31)
	return time.Duration(n) * time.Second, err
}

func export(o *options, v string) error {
	if key, _, _ := strings.Cut(v, "="); key == "" {
		return fmt.Errorf("%q: not a variable name", v)
	}
	o.exports = append(o.exports, v)
	return nil
}

func ownExport(o *options, v string) error {
	if key, _, _ := strings.Cut(v, "="); key == "" {
		return fmt.Errorf("%q: not a variable name", v)
	}
	o.own = append(o.own, v)
	return nil
}

func stdinOption(o *options, v string) (err error) {
	switch v {
	case "none":
		o.noStdin = true
		return nil
	case "all":
		return fmt.Errorf("%q: one rank or none can read the standard input; if all need the same input, give the program a file", v)
	}
	o.noStdin = false
	o.stdinRank, err = number(v, "a rank", 0, job.MaxRanks-1)
	return err
}

const (
	usualInterval = 30 * time.Second
	usualPatience = 10 * time.Minute
	minPatience   = 10 * time.Second       // elections, and hosts that are busy, take seconds
	minInterval   = 100 * time.Millisecond // keeps a mistyped unit from taking checkpoints all the time
)

// patience parses the value of --no-quorum.
func patience(o *options, v string) error {
	how, limit, timed := strings.Cut(v, ":")
	switch {
	case v == "wait":
		o.noQuorum = 0
		return nil
	case how == "abort" && !timed:
		o.noQuorum = usualPatience
		return nil
	}
	d, err := usertext.ParseDuration(limit)
	if how != "abort" || err != nil || d < minPatience {
		return fmt.Errorf("%q is not \"wait\", \"abort\" or \"abort:TIME\", with a time like 90s or 10m (at least %v)", v, minPatience)
	}
	o.noQuorum = d
	return nil
}

func interval(o *options, v string) error {
	o.ckptSet, o.ckptAuto = true, v == "auto"
	switch v {
	case "auto":
		o.ckpt = usualInterval
		return nil
	case "off", "0":
		o.ckpt = 0
		return nil
	}
	d, err := usertext.ParseDuration(v)
	if s, serr := strconv.ParseFloat(v, 64); err != nil && serr == nil {
		d, err = time.Duration(s*float64(time.Second)), nil
	}
	if err != nil || d < minInterval || d > 24*365*time.Hour {
		return fmt.Errorf("%q is not a time like 30s or 5m (at least %v), nor \"auto\" or \"off\"", v, minInterval)
	}
	o.ckpt = d
	return nil
}
