package lsf

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/statefile"
	"github.com/lampause/lampause/internal/base/usertext"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// The options of bsub that take no value. Source: bsub of LSF 10.1 and of volclava.
const (
	interactiveOptions = "-I -Ip -Is -IS -ISp -ISs -IX -XF"
	bareOptions        = interactiveOptions + " -ar -B -H -h -hl -K -N -Ne -r -rn -ti -tty -ul -V -x -Zs"
)

// CountValues implements system.Scheduler. A value may also be attached to a letter, as in -n4.
func (Scheduler) CountValues(args []string) int {
	if system.HasWord(bareOptions, args[0]) || !optionName.MatchString(args[0]) {
		return 0
	}
	return 1
}

var optionName = regexp.MustCompile(`^-[A-Za-z_]+$`)

// FindScript implements system.Scheduler.
func (Scheduler) FindScript(options system.Options, operands []string) (system.Source, error) {
	if _, found := options.Last(interactiveOptions); found {
		return system.Source{}, system.ErrInteractive
	}
	if _, found := options.Last("-pack -json -yaml -Zs"); found {
		return system.Source{}, errors.New("-pack, -json, -yaml and -Zs are not supported: submit each script as the standard input")
	}
	if len(operands) > 0 && hasDirectives(operands[0]) && parsesScripts() {
		return system.Source{Path: operands[0], Args: operands[1:]}, nil
	}
	words := slices.Clone(operands)
	for i, word := range words {
		if len(words) > 1 && strings.ContainsAny(word, " \t") { // the job's shell reads the others as they are
			words[i] = usertext.ShellWord(word)
		}
	}
	command := strings.Join(words, " ")
	return system.Source{Command: command, Name: command}, nil
}

var (
	directive    = regexp.MustCompile(`(?m)^#\s*BSUB\s`)
	parseSetting = regexp.MustCompile(`(?mi)^\s*LSB_BSUB_PARSE_SCRIPT\s*=\s*"?y`)
)

func hasDirectives(path string) bool {
	text, _ := statefile.Read(path, statefile.Small) // else it is a command
	return directive.Match(text)
}

// parsesScripts reports whether bsub reads the directives of a script that is its command. If the site's settings
// are out of sight, the directives are taken to be meant.
func parsesScripts() bool {
	if value := os.Getenv("LSB_BSUB_PARSE_SCRIPT"); value != "" {
		return strings.EqualFold(value[:1], "y")
	}
	conf, err := statefile.Read(filepath.Join(cmp.Or(os.Getenv("LSF_ENVDIR"), "/etc"), "lsf.conf"), statefile.Small)
	return err != nil || parseSetting.Match(conf)
}

var nameDirective = regexp.MustCompile(`(?m)^#BSUB(.*\s)?-J`)

// Submit implements system.Scheduler. Without a name, LSF would list the job under the text of its script.
func (Scheduler) Submit(s system.Submission, _ string) system.SubmitCall {
	var own system.Options
	if _, given := s.Options.Last("-r -rn"); !given { // after the death of the script's node
		own = append(own, []string{"-r"})
	}
	named := slices.ContainsFunc(s.Options, func(o []string) bool { return strings.HasPrefix(o[0], "-J") && o[0] != "-Jd" })
	if !named && !nameDirective.MatchString(s.Script) && !strings.ContainsAny(s.Name, "[]") { // brackets would make an array
		own = append(own, []string{"-J", cmp.Or(s.Name, "script")})
	}
	return system.SubmitCall{Options: slices.Concat(own, s.Options), Input: true}
}

var acceptedLine = regexp.MustCompile(`(?m)^Job <(\d+)> is submitted`)

// Accepted implements system.Scheduler.
func (Scheduler) Accepted(ctx context.Context, c *system.Client, output, task string) system.Accepted {
	if m := acceptedLine.FindStringSubmatch(output); m != nil {
		return system.NewAccepted(system.JobID(m[1]+"_"+task), identify(ctx, c, m[1], task))
	}
	return system.Accepted{}
}

// onceOptions hold for one submission only, and pinnedOptions are set from the run.
const (
	onceOptions   = "-b -t -w -H -K "
	pinnedOptions = "-J -env"
)

var (
	ofRun    = regexp.MustCompile(`^(LSB_.*|LS_(JOBPID|SUBCWD|EXEC.*)|LSF_EAUTH_.*|LSFUSER|TMPDIR|HOSTNAME|.*_VISIBLE_DEVICES)$`)
	notName  = regexp.MustCompile(`(?s)\[.*|[^\w.+-]+`)
	requests = regexp.MustCompile(`Requested Resources <(.*?)>[,;]`)
)

// Resubmission implements system.Run. The script's directives apply again.
func (r *run) Resubmission(ctx context.Context, given system.Options) (system.Submission, error) {
	env, err := procfs.Environ(r.Rules.Leader)
	options := given.Without(onceOptions + pinnedOptions)
	if given == nil && err == nil {
		options, err = r.readRequests(ctx)
	}
	name, task := notName.ReplaceAllString(r.Getenv("LSB_JOBNAME"), ""), taskOf(r.Client)
	if name = name[:min(len(name), 60)]; task != "" {
		name += "[" + task + "]"
	}
	options = append(options, []string{"-J", name})
	return system.Submission{Options: options, Env: system.FilterEnv(env, func(name string) bool { return !ofRun.MatchString(name) }), Task: task}, err
}

// readRequests returns the options for the resources and the output of this job.
func (r *run) readRequests(ctx context.Context) (system.Options, error) {
	record, err := ask(ctx, r.Client, "bjobs", "-l", r.ID())
	hosts, _ := r.Hosts(ctx) // then the directives have to do
	options := system.Options{
		{"-q", r.Getenv("LSB_QUEUE")},
		{"-o", r.Getenv("LSB_OUTPUTFILE")},
		{"-e", r.Getenv("LSB_ERRORFILE")},
		{"-n", strconv.Itoa(len(system.SlotsOf(hosts)))},
		{"-W", strconv.Itoa(int(parseRunLimit(record).Minutes()))},
	}
	const continued = "\n                     "
	if m := requests.FindStringSubmatch(strings.ReplaceAll(record, continued, "")); m != nil {
		options = append(options, []string{"-R", m[1]})
	}
	return slices.DeleteFunc(options, func(o []string) bool { return o[1] == "" || o[1] == "0" }), err
}
