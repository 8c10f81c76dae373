package pbs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"html"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/statefile"
)

// Variables of a successor job.
const (
	chainVariable       = "LAM_PBS_CHAIN" // Job.ID of the first job
	predecessorVariable = "LAM_PBS_AFTER" // PBS_JOBID of the one before
)

// Prepare implements system.System.
func (r *run) Prepare(ctx context.Context) error {
	attrs, err := readAttributes(ctx, r.Client, r.id)
	if err == nil {
		_, err = r.findOperands(attrs)
	}
	if err == nil {
		err = r.checkRoom(ctx, attrs)
	}
	return err
}

var queueLimit = regexp.MustCompile(`\[u:([^=\]]+)=(\d+)\]`)

// checkRoom returns an error if the user has as many jobs as the server or the queue takes. The running ones count.
func (r *run) checkRoom(ctx context.Context, attrs map[string]string) error {
	user, _, _ := strings.Cut(attrs["Job_Owner"], "@")
	for _, scope := range []struct{ show, jobs []string }{{show: []string{"-Bf"}}, {[]string{"-Qf", attrs["queue"]}, []string{"-q", attrs["queue"]}}} {
		text, _ := r.Run(ctx, nil, locate(r.Client, "qstat"), scope.show...) // a site may hide its limits
		limits := map[string]string{}
		for _, m := range queueLimit.FindAllStringSubmatch(parseAttributes(text)["max_queued"], -1) {
			limits[m[1]] = m[2]
		}
		most, err := strconv.Atoi(cmp.Or(limits[user], limits["PBS_GENERIC"]))
		if err != nil {
			continue
		}
		if jobs, _ := r.Run(ctx, nil, locate(r.Client, "qselect"), append(scope.jobs, "-u", user)...); len(strings.Fields(jobs)) >= most {
			return fmt.Errorf("max_queued allows you %d jobs, running ones included, which leaves no room for its successor: keep fewer jobs in the queue, or continue it with lam resume", most)
		}
	}
	return nil
}

// ShareSuccessor is what system.ShareSuccessor calls.
func (r *run) ShareSuccessor(once system.Once) { r.once = once }

// ExitsWithZero is what system.ExitCode calls.
func (r *run) ExitsWithZero() bool { return r.Settings.ExitZero && r.hasSuccessor }

// Requeue implements system.System. SIGTERM before the time limit means qdel, or that PBS reruns the job by itself.
func (r *run) Requeue(ctx context.Context, _ bool) error {
	j, err := r.Job(ctx)
	if err != nil {
		return err
	}
	err = r.once(ctx, j, func(ledger string) (system.Identity, error) {
		attrs, err := readAttributes(ctx, r.Client, r.id)
		if err != nil {
			return system.Identity{}, err
		}
		if left, err := timeLeft(attrs, r.started); (len(r.terminated) > 0 || attrs["job_state"] != "R") && (err != nil || left > 0) {
			return system.Identity{}, system.ErrResubmit
		}
		id, err := r.submitSuccessor(ctx, attrs, ledger)
		if err == nil {
			r.moveDependents(ctx, id)
		}
		return system.PBSIdentity(id), err
	})
	r.hasSuccessor = err == nil
	return err
}

// submitSuccessor returns the PBS_JOBID of the successor.
func (r *run) submitSuccessor(ctx context.Context, attrs map[string]string, chain string) (string, error) {
	operands, err := r.findOperands(attrs)
	if err != nil {
		return "", err
	}
	s := r.copyJob(attrs, chainVariable+"="+chain, predecessorVariable+"="+r.id)
	if !isSubjob(r.id) {
		s.Options = append(s.Options, []string{"-W", "depend=afterany:" + r.id})
	}
	text, err := system.RunIn(ctx, r.Home(), append(s.Env, "PWD="+r.Home(), system.SubmitterVariable+"="+strconv.Itoa(os.Getpid())), locate(r.Client, "qsub"), append(s.Options.Words(), operands...)...)
	if err != nil { // the server has just answered qstat
		return "", fmt.Errorf("%w: %w; see PBS in docs/schedulers.md", system.ErrRequeueDisabled, err)
	}
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:], nil
}

// Resubmission implements system.Run.
func (r *run) Resubmission(ctx context.Context, _ system.Options) (system.Submission, error) {
	attrs, err := readAttributes(ctx, r.Client, r.id)
	return r.copyJob(attrs), err
}

// copyJob returns the submission of a job like this one, with more variables whose values need no quotes.
// The attributes include the effect of the script's directives, of which -J, -h and depend must not apply again.
func (r *run) copyJob(attrs map[string]string, variables ...string) system.Submission {
	script, _ := statefile.Read(r.ScriptPath(), statefile.Large) // a command has none
	options := append(copyOptions(attrs, string(script)), []string{"-C", ""}, []string{"-V"},
		[]string{"-q", cmp.Or(r.Getenv("PBS_O_QUEUE"), attrs["queue"])}) // execution queues may take only routed jobs
	for _, o := range options {
		if o[0] == "-o" || o[0] == "-e" {
			o[1] = spellOutputPath(o[1], r.Home())
		}
	}
	if attrs["Resource_List.select"] != "" { // not Torque
		options = append(options, []string{"-f"}) // without a process that stays in the background
	}
	if dir := r.Getenv("PBS_O_INITDIR"); dir != "" { // Torque's
		options = append(options, []string{"-d", dir})
	}
	env := copyVariables(attrs["Variable_List"], r.env)
	for _, v := range env { // -V of OpenPBS 23.06.06 passes nothing
		if m := plainVariable.FindStringSubmatch(v); m != nil && (isExported(attrs["Variable_List"], m[1]) || strings.HasPrefix(v, "PBS_ARRAY")) {
			variables = append(variables, m[1])
		}
	}
	if len(variables) > 0 {
		options = append(options, []string{"-v", strings.Join(variables, ",")})
	}
	return system.Submission{Options: options, Env: env}
}

// spellOutputPath returns HOST:PATH as qsub takes it in the directory home. qsub refuses letters outside of ASCII,
// unless it has put the directory before the name itself.
func spellOutputPath(value, home string) string {
	_, path, _ := strings.Cut(value, ":")
	if strings.ContainsFunc(path, func(r rune) bool { return r > unicode.MaxASCII }) {
		for _, dir := range []string{home, host.Resolved(home), garble(home), garble(host.Resolved(home))} {
			if name, below := strings.CutPrefix(path, dir+"/"); below {
				return name
			}
		}
	}
	return value
}

// garble returns a text as qstat of OpenPBS 23.06.06 shows it, which takes bytes outside of ASCII for control characters.
func garble(text string) string {
	var shown []byte
	for _, b := range []byte(text) {
		if b > unicode.MaxASCII {
			shown, b = append(shown, '^'), b+'@'
		}
		shown = append(shown, b)
	}
	return string(shown)
}

// plainVariable matches the variables that -v can carry. It refuses or garbles quotes and shell functions.
var plainVariable = regexp.MustCompile(`^(\w+)=[^"'\\\n]*$`)

func isExported(list, name string) bool { return strings.Contains(","+list, ","+name+"=") }

var jsdlValue = regexp.MustCompile(`<jsdl-hpcpa:\w+>([^<]*)</`)

// findOperands returns the end of qsub's command line. A script is the node's copy: the user may have edited
// the original.
func (r *run) findOperands(attrs map[string]string) (words []string, _ error) {
	for _, m := range jsdlValue.FindAllStringSubmatch(attrs["executable"]+attrs["argument_list"], -1) {
		words = append(words, html.UnescapeString(m[1]))
	}
	if len(words) > 0 {
		return append([]string{"--"}, words...), nil
	}
	if path := r.ScriptPath(); path != "" {
		return []string{path}, nil
	}
	return nil, errors.New("cannot find this node's copy of the job script: use --requeue")
}

func submitArguments(attrs map[string]string) string {
	return attrs["Submit_arguments"] + attrs["submit_args"] // the latter is Torque's
}

// copyOptions returns the options of qsub that give another job these attributes.
func copyOptions(attrs map[string]string, script string) (options system.Options) {
	for _, o := range [][2]string{
		{"-N", "Job_Name"},
		{"-A", "Account_Name"},
		{"-P", "project"},
		{"-p", "Priority"},
		{"-S", "Shell_Path_List"},
		{"-o", "Output_Path"},
		{"-e", "Error_Path"},
		{"-j", "Join_Path"},
		{"-k", "Keep_Files"},
		{"-R", "Remove_Files"},
		{"-m", "Mail_Points"},
		{"-M", "Mail_Users"},
		{"-F", "job_arguments"}, // Torque's
	} {
		if value := attrs[o[1]]; value != "" && value != "_pbs_project_default" {
			options = append(options, []string{o[0], strings.ReplaceAll(value, "^array_index^", attrs["array_index"])})
		}
	}
	if attrs["Rerunable"] == "False" {
		options = append(options, []string{"-r", "n"})
	}
	for _, name := range []string{"group_list", "umask", "sandbox", "stagein", "stageout", "tolerate_node_failures"} {
		if value := attrs[name]; value != "" {
			options = append(options, []string{"-W", name + "=" + quoteCommas(value)})
		}
	}
	requests := submitArguments(attrs) + " " + strings.Join(directive.FindAllString(script, -1), " ")
	for _, key := range slices.Sorted(maps.Keys(attrs)) {
		if name, ok := strings.CutPrefix(key, "Resource_List."); ok && isRequestable(name, attrs, requests) {
			options = append(options, []string{"-l", name + "=" + quoteCommas(attrs[key])})
		}
	}
	return options
}

var directive = regexp.MustCompile(`(?m)^\s*#PBS.*`)

// isRequestable reports whether a resource is to be requested again. The server adds some that qsub refuses:
// sums over the chunks, and those that only the site may set.
func isRequestable(name string, attrs map[string]string, requests string) bool {
	assigned := regexp.MustCompile(`(^|[\s,:+"']|-l)` + regexp.QuoteMeta(name) + `=`)
	switch chunks := attrs["Resource_List.select"]; {
	case name == "select", name == "place", name == "walltime":
		return true
	case chunks != "" && (name == "nodes" || assigned.MatchString(chunks)):
		return false
	}
	return assigned.MatchString(requests)
}

func quoteCommas(value string) string {
	if strings.Contains(value, ",") && !strings.ContainsAny(value, `"'`) {
		return `"` + value + `"`
	}
	return value
}

// The kinds of variables, by name.
var (
	ofRun   = regexp.MustCompile(`^(PBS_(JOB.*|NODE.*|O_.*|NUM_.*|.*NUM|[A-Z]+FILE|QUEUE|MOMPORT|ENVIRONMENT|NP|WALLTIME|VERSION)|TMPDIR|LAM_PBS_.*|LAM_SBATCH)$`)
	forQsub = regexp.MustCompile(`^(PBS_.*|HOME|USER|LOGNAME|LD_LIBRARY_PATH|KRB5CCNAME)$`) // and the index in an array
)

// copyVariables returns the environment in which qsub -V gives another job the variables of this one. list is the
// job's Variable_List, and env what the job began with.
func copyVariables(list string, env []string) []string {
	copied := system.FilterEnv(env, func(name string) bool {
		return !ofRun.MatchString(name) && (isExported(list, name) || forQsub.MatchString(name))
	})
	if !isExported(list, "PATH") { // qsub makes PBS_O_PATH of it, and the job has to find what this one has found
		copied = append(copied, "PATH="+strings.Trim(lookUp(env, "PATH")+":"+lookUp(env, "PBS_O_PATH"), ":"))
	}
	return copied
}

func lookUp(env []string, name string) string {
	if at := slices.IndexFunc(env, func(v string) bool { return strings.HasPrefix(v, name+"=") }); at >= 0 {
		return env[at][len(name)+1:]
	}
	return ""
}
