package system

import (
	"cmp"
	"context"
	"errors"
	"html"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/internal/host/statefile"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Prepare implements System.
func (p *pbs) Prepare(ctx context.Context) error {
	attrs, err := p.attributes(ctx, p.id)
	if err == nil {
		_, _, err = p.operands(attrs)
	}
	return err
}

// Once calls submit unless this run of j has a successor already, and records the job ID that it returns.
type Once func(ctx context.Context, j Job, submit func(ledger string) (id string, err error)) error

// ShareSuccessor has concurrent calls of lam in one script share the job that continues theirs, where s submits one.
func ShareSuccessor(s System, once Once) {
	if p, ok := s.(*pbs); ok {
		p.once = once
	}
}

// Requeue implements System. SIGTERM before the time limit means qdel, or that PBS reruns the job by itself.
func (p *pbs) Requeue(ctx context.Context, _ bool) error {
	j, err := p.Job(ctx)
	if err != nil {
		return err
	}
	return p.once(ctx, j, func(ledger string) (string, error) {
		attrs, err := p.attributes(ctx, p.id)
		if err != nil {
			return "", err
		}
		if left, err := pbsLeft(attrs, p.started); (len(p.terminated) > 0 || attrs["job_state"] != "R") && (err != nil || left > 0) {
			return "", ErrResubmit
		}
		return p.submit(ctx, attrs, ledger)
	})
}

// submit submits the successor, and returns its PBS_JOBID.
func (p *pbs) submit(ctx context.Context, attrs map[string]string, chain string) (string, error) {
	operands, script, err := p.operands(attrs)
	if err != nil {
		return "", err
	}
	variables := append([]string{chainVariable + "=" + chain, predecessorVariable + "=" + p.id}, exportedNames(attrs["Variable_List"], p.env)...)
	// The attributes include the effect of the script's directives, of which -J, -h and depend must not apply again.
	args := append(successorOptions(attrs, script), "-C", "", "-v", strings.Join(variables, ","),
		"-q", cmp.Or(p.getenv("PBS_O_QUEUE"), attrs["queue"])) // execution queues may take only routed jobs
	if attrs["Resource_List.select"] != "" { // not Torque
		args = append(args, "-f") // without a process that stays in the background
	}
	if dir := p.getenv("PBS_O_INITDIR"); dir != "" { // Torque's
		args = append(args, "-d", dir)
	}
	if !isSubjob(p.id) {
		args = append(args, "-W", "depend=afterany:"+p.id)
	}
	env := append(slices.Clip(p.env), "PATH="+cmp.Or(p.getenv("PBS_O_PATH"), p.getenv("PATH")))
	inHome := []string{"-c", `cd "$0" && exec "$@"`, p.Home(), p.locate("qsub")}
	text, err := p.run(ctx, env, "/bin/sh", slices.Concat(inHome, args, operands)...)
	text = strings.TrimSpace(text)
	return text[strings.LastIndexByte(text, '\n')+1:], err
}

var jsdlValue = regexp.MustCompile(`<jsdl-hpcpa:\w+>([^<]*)</`)

// operands returns the end of qsub's command line, and the text of the script if the job has one. That is
// the node's copy: the user may have edited the original.
func (p *pbs) operands(attrs map[string]string) (words []string, script string, err error) {
	for _, m := range jsdlValue.FindAllStringSubmatch(attrs["executable"]+attrs["argument_list"], -1) {
		words = append(words, html.UnescapeString(m[1]))
	}
	if len(words) > 0 {
		return append([]string{"--"}, words...), "", nil
	}
	paths := []string{filepath.Join(p.getenv("PBS_NODEFILE"), "../../mom_priv/jobs", p.id+".SC")}
	for _, pid := range append(p.rules.Callers(), os.Getpid()) {
		line, _ := procfs.Read(pid, "cmdline") // it may have ended
		paths = append(paths, strings.Split(string(line), "\x00")...)
	}
	for _, path := range paths {
		if filepath.Ext(path) != ".SC" {
			continue
		}
		if text, err := statefile.Read(path, statefile.Large); err == nil {
			return []string{path}, string(text), nil
		}
	}
	return nil, "", errors.New("cannot find this node's copy of the job script: use --requeue")
}

// successorOptions returns the options of qsub that give another job these attributes.
func successorOptions(attrs map[string]string, script string) (args []string) {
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
			args = append(args, o[0], strings.ReplaceAll(value, "^array_index^", attrs["array_index"]))
		}
	}
	if attrs["Rerunable"] == "False" {
		args = append(args, "-r", "n")
	}
	for _, name := range []string{"group_list", "umask", "sandbox", "stagein", "stageout"} {
		if value := attrs[name]; value != "" {
			args = append(args, "-W", name+"="+quoteCommas(value))
		}
	}
	requests := submitArguments(attrs) + " " + strings.Join(pbsDirective.FindAllString(script, -1), " ")
	for _, key := range slices.Sorted(maps.Keys(attrs)) {
		if name, ok := strings.CutPrefix(key, "Resource_List."); ok && requestable(name, attrs, requests) {
			args = append(args, "-l", name+"="+quoteCommas(attrs[key]))
		}
	}
	return args
}

var pbsDirective = regexp.MustCompile(`(?m)^\s*#PBS.*`)

// requestable reports whether a resource is to be requested again. The server adds some that qsub refuses:
// sums over the chunks, and those that only the site may set.
func requestable(name string, attrs map[string]string, requests string) bool {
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

// exportedNames returns the variables of env that the job was submitted with, and its index in an array. qsub
// takes their values from its environment, so these need no quoting.
func exportedNames(list string, env []string) (names []string) {
	for _, v := range env {
		name, _, _ := strings.Cut(v, "=")
		perJob := strings.HasPrefix(name, "PBS_") || name == "TMPDIR" || name == chainVariable || name == predecessorVariable
		if strings.HasPrefix(name, "PBS_ARRAY") || !perJob && strings.Contains(","+list, ","+name+"=") {
			names = append(names, name)
		}
	}
	return names
}
