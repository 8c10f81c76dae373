package gridengine

import (
	"cmp"
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// bareOptions are those of qsub and qrsh that take no value. Source: qsub(1) of 8.1.9.
const bareOptions = "-clear -cwd -h -hard -help -inherit -noshell -nostdin -notify -soft -terse -V -verbose -verify"

// CountValues implements system.Scheduler.
func (Scheduler) CountValues(args []string) int {
	switch {
	case system.HasWord(bareOptions, args[0]):
		return 0
	case args[0] == "-pe", args[0] == "-binding" && len(args) > 1 && system.HasWord("env pe set", args[1]):
		return 2
	}
	return 1
}

// FindScript implements system.Scheduler.
func (Scheduler) FindScript(options system.Options, operands []string) (system.Source, error) {
	if len(operands) > 0 && operands[0] == "--" {
		return system.Source{Args: operands[1:], Name: "STDIN"}, nil
	}
	switch {
	case len(operands) == 0:
		return system.Source{Name: "STDIN"}, nil
	case operands[0] == "-":
		return system.Source{Args: operands[1:], Name: "STDIN"}, nil
	case !strings.HasPrefix(options.Value("-b"), "y"):
		return system.Source{Path: operands[0], Args: operands[1:]}, nil
	}
	command := strings.Join(operands, " ") // the job's shell splits them again
	if strings.HasPrefix(options.Value("-shell"), "n") {
		command = "exec " + system.ShellCommand(operands)
	}
	name, _, _ := strings.Cut(operands[0], " ")
	return system.Source{Command: command, Name: filepath.Base(name)}, nil
}

var (
	shellDirective = regexp.MustCompile(`(?m)^#\$(?:[^#\n]*\s)?-S\s+(\S+)`)
	shellName      = regexp.MustCompile(`/(ba|da|k|mk|z|t?c)?sh$`)
)

// Submit implements system.Scheduler. Most queues pass a script to a shell, whatever its first line says.
func (Scheduler) Submit(s system.Submission, start string) system.SubmitCall {
	call := system.SubmitCall{Options: append(s.Options.Without("-b"), []string{"-b", "n"}), Operands: s.Args}
	if _, given := s.Options.Last("-r"); !given { // after the death of the script's node
		call.Options = append(call.Options, []string{"-r", "y"})
	}
	if start == "" {
		return call
	}
	call.Line = "exec " + start + ` "$JOB_SCRIPT"`
	shell := ""
	for _, m := range shellDirective.FindAllStringSubmatch(s.Script, -1) {
		shell = m[1]
	}
	if shell = cmp.Or(s.Options.Value("-S"), shell); shell != "" && !shellName.MatchString(shell) {
		call.Options, call.Shell = append(call.Options.Without("-S"), []string{"-S", "/bin/sh"}), shell
	}
	return call
}

var acceptedLine = regexp.MustCompile(`(?m)^(?:Your job(?:-array)? )?(\d+)(?:\.\d+-\d+:\d+)?(?: \(.*)?\n`)

// Accepted implements system.Scheduler.
func (Scheduler) Accepted(_ context.Context, c *system.Client, output, task string) system.Accepted {
	m := acceptedLine.FindStringSubmatch(output)
	if m == nil {
		return system.Accepted{}
	}
	id := findServer(c)
	id.Number = m[1]
	return system.NewAccepted(system.JobID(m[1]+"_"+task), id)
}

// onceOptions hold for one submission only, and pinnedOptions are set from the run.
const (
	onceOptions   = "-a -dl -h -hold_jid -hold_jid_ad -now -sync -t -tc -terse -@ "
	pinnedOptions = "-cwd -wd -o -e -N -V -v"
)

var ofRun = regexp.MustCompile(`^(SGE_(O_.*|TASK_.*|STD.*|JOB_.*|ACCOUNT|CWD_PATH|BINDING)|JOB_(ID|NAME|SCRIPT)|N(SLOTS|HOSTS|QUEUES)|PE|PE_HOSTFILE|QUEUE|TMP|TMPDIR|RESTARTED|REQNAME|REQUEST|HOSTNAME|ENVIRONMENT)$`)

// Resubmission implements system.Run. The script's directives apply again.
func (r *run) Resubmission(ctx context.Context, given system.Options) (system.Submission, error) {
	env, err := procfs.Environ(r.Rules.Leader)
	options := given.Without(onceOptions + pinnedOptions)
	if given == nil && err == nil {
		options, err = r.readRequests(ctx)
	}
	options = append(options, []string{"-wd", r.config["cwd"]}, []string{"-N", r.Getenv("JOB_NAME")}, []string{"-V"},
		[]string{"-o", r.Getenv("SGE_STDOUT_PATH")}, []string{"-e", r.Getenv("SGE_STDERR_PATH")})
	if r.task != "" {
		options = append(options, []string{"-t", r.task})
	}
	return system.Submission{Options: options, Env: system.FilterEnv(env, func(name string) bool { return !ofRun.MatchString(name) }), Task: r.task}, err
}

// readRequests returns the options for the resources of this job.
func (r *run) readRequests(ctx context.Context) (system.Options, error) {
	options := system.Options{{"-S", r.config["shell_path"]}, {"-q", r.config["queue"]}, {"-A", r.config["account"]}}
	if project := r.config["acct_project"]; project != "" && project != "none" {
		options = append(options, []string{"-P", project})
	}
	if r.Getenv("PE") != "" {
		options = append(options, []string{"-pe", r.Getenv("PE"), r.Getenv("NSLOTS")})
	}
	tasks, _ := r.listTasks(ctx) // where nodes may not call qstat, the directives have to do
	if at := slices.IndexFunc(tasks, r.isOwn); at >= 0 {
		for _, request := range tasks[at].Requests {
			options = append(options, []string{"-l", request.Name + "=" + request.Value})
		}
	}
	return options, ctx.Err()
}
