package system

import (
	"context"
	"errors"
	"strings"

	"github.com/lampause/lampause/internal/base/usertext"
)

// Scheduler is a batch system, seen from any of its hosts. Each has a package below this one, and package known lists
// them. Its methods reach the system's commands through a Client.
type Scheduler interface {
	Traits() Traits
	// SearchPath lists the directories that may have its commands, as PATH does.
	SearchPath(c *Client) string

	// Query is Querier.Query.
	Query(ctx context.Context, c *Client, id Identity) (Status, error)
	// Cancel ends a job that has not ended.
	Cancel(ctx context.Context, c *Client, id Identity) error
	// JobVariables returns the JobVariable of those of a user's jobs that have one.
	JobVariables(ctx context.Context, c *Client, user string) (map[Identity]string, error)

	// CountValues returns how many words after args[0], an option of the submit command, belong to it. An option with
	// two dashes has none: see LongOptions.
	CountValues(args []string) int
	// FindScript says what the operands of the submit command have the job run.
	//
	// Expected errors: one for users, about a job that cannot be protected.
	FindScript(options Options, operands []string) (Source, error)
	// Submit returns how the submit command is called. start is the command that the job has to run, with the
	// path of its script as the last argument; "" for a script that stays as it is.
	Submit(s Submission, start string) SubmitCall
	// Accepted finds the job in the output of the submit command. task is as in Submission.
	Accepted(ctx context.Context, c *Client, output, task string) Accepted
}

// Detector is a Scheduler whose jobs are a Run, and start tasks by the system's own commands.
type Detector interface {
	Scheduler
	// Detect returns the run that this process belongs to, or nil.
	Detect(ctx context.Context, d *Described) Run
	// Identify sets Identity and First, and reports whether the variables are those of one of its jobs.
	Identify(ctx context.Context, c *Client, j *Job) bool
	// PlanTasks reads a command line of one of Traits.Starters. It returns nil if that asks for a new job.
	//
	// Expected errors: one for users.
	PlanTasks(argv []string, job TaskContext) (*Tasks, error)
}

// LongOptions is a Scheduler with options that begin with two dashes and take a value. lam joins the two words by "=".
type LongOptions interface {
	// TakesValue reports whether the word after --name is its value. help returns that of the submit command. next is ""
	// if any word may be an operand.
	TakesValue(name, next string, help func() []byte) bool
}

// Overruler is a Scheduler that knows more of a stored job's options than that a new one replaces the old.
type Overruler interface {
	// Overrule changes r for the job that resumes it.
	//
	// Expected errors: ErrOtherJob.
	Overrule(r *Resumption) error
}

// Traits are the names of a Scheduler.
type Traits struct {
	Kind    Kind
	Submit  string // the command
	Lists   string // its options that add to a list
	Informs string // its options with which it only prints something
	Help    string // those for which lam prints its own help
	Presets string // the prefix of the variables that set its options; "" for none
	Sign    string // a command that tells it from others with the same Submit
	// DryRun is the option with which it only checks a job; "" for none. Such a command is left to refuse a script that
	// cannot run, and checks its options before it reads a script from its standard input.
	DryRun string

	NumberVariable string   // has the id of a job
	Clients        []string // commands that talk to the server
	Starters       []string // commands that start tasks on a job's hosts
}

// Accepted is a job that the batch system has accepted.
type Accepted struct {
	Number   string // for users; "" if there is no job
	Name     string // as Job.ID
	Identity Identity
	Err      error // why Name is unknown
}

// NewAccepted returns the job of a name, which users know by the number of its identity.
func NewAccepted(name string, id Identity) Accepted {
	return Accepted{Number: id.Number, Name: name, Identity: id}
}

// Run is a run of a job of a Detector, seen from within.
type Run interface {
	System
	Allocation
	Scheduler() Detector
	// ScriptPath returns the batch system's copy of the job's script; "" if the job is a command.
	ScriptPath() string
	// Interpreter returns the command by which the batch system would run a script; nil if its #! line decides.
	// shell is SubmitCall.Shell.
	Interpreter(text, shell string) []string
	// Resubmission returns the options, variables and task of another job like this one. given are the options of
	// its submission if lam has made that, else nil.
	Resubmission(ctx context.Context, given Options) (Submission, error)
}

// Options are those of a submit command, each with its values.
type Options [][]string

// SplitOptions returns the options at the beginning of a command line, and the rest from the first operand or "--" on.
// The last option may lack values.
func SplitOptions(args []string, countValues func(args []string) int) (options Options, rest []string) {
	for len(args) > 0 && strings.HasPrefix(args[0], "-") && args[0] != "-" && args[0] != "--" {
		n := min(1+countValues(args), len(args))
		options, args = append(options, args[:n:n]), args[n:]
	}
	return options, args
}

// Words returns the options as a command line.
func (all Options) Words() (words []string) {
	for _, o := range all {
		words = append(words, o...)
	}
	return words
}

// Last returns the values of the last option that has one of some names, which are separated by spaces.
func (all Options) Last(names string) (values []string, found bool) {
	for _, o := range all {
		if HasWord(names, o[0]) {
			values, found = o[1:], true
		}
	}
	return values, found
}

// Value is Last for the first value; "" for none.
func (all Options) Value(names string) string {
	if values, _ := all.Last(names); len(values) > 0 {
		return values[0]
	}
	return ""
}

// Without returns the options that have none of some names.
func (all Options) Without(names string) (rest Options) {
	for _, o := range all {
		if !HasWord(names, o[0]) {
			rest = append(rest, o)
		}
	}
	return rest
}

// HasWord reports whether word is in a list that is separated by spaces.
func HasWord(list, word string) bool {
	return !strings.Contains(word, " ") && strings.Contains(" "+list+" ", " "+word+" ")
}

// Source is what a job is to run: the file Path, else the shell command Command, else the standard input.
type Source struct {
	Path, Command string
	Args          []string
	Name          string // that the job gets without an option
}

// Submission is a job for the submit command.
type Submission struct {
	Options Options
	Source
	Script string   // its text
	Spares bool     // the job has to outlive a node
	Env    []string // of the submit command; from Run.Resubmission, it runs with exactly these
	Task   string   // the job is this task of an array of its own
}

// SubmitCall is a call of the submit command.
type SubmitCall struct {
	Options  Options
	Operands []string // after the path of the script
	Input    bool     // the script is the standard input, and has no path
	// Line, unless empty, follows the script's #! line, which the batch system may ignore.
	Line string
	// Shell, unless empty, is the interpreter that the user has asked for, and that could not run Line.
	Shell string

	Recorded Options // unless nil, these and not those of the Submission serve for a job that resumes this one
	// Optional follows Options. If a site refuses it, the job is submitted without, and WithoutOptional is printed.
	Optional, WithoutOptional string

	Unsealed  bool     // the submit command will refuse the script
	Err       error    // lam has to refuse it
	Warnings  []string // for the user
	Variables []string // NAME=VALUE, for lam in the job
	Signal    string   // that the job has asked to be warned by, in the system's notation
	Dir       string   // in which the job starts, if an option says so
	Memory    float64  // bytes that the job asks for, at least
}

// Resumption is a stored job that is submitted again.
type Resumption struct {
	Submission
	Given Options // for the new job
	Job   string  // its name
	Plain bool    // the script is not protected as a whole, and calls lam itself
	Quiet bool    // set by Overrule: the output of the submit command is not to be shown
}

// ErrOtherJob refuses a Resumption.
var ErrOtherJob = errors.New("a job resumes with its own script, arguments and array index: name one job, and give only other options")

// TaskContext is the job in which a command starts tasks.
type TaskContext struct {
	Slots  []string            // the host of each
	Getenv func(string) string // as the script began
}

// Tasks is what a command starts on the hosts of its job.
type Tasks struct {
	Each     []Task
	Dir      string // "": the caller's
	Inherits bool   // the tasks get the caller's variables, and not those with which the script began
	Input    bool   // the first task gets the caller's standard input
	InTurn   bool   // one after the other
	// Failure, unless nil, returns the message for a task that has failed, and the command itself ends with 0.
	Failure func(task, status int) string
}

// Task is one of Tasks.
type Task struct {
	Host      string
	Argv      []string
	Variables []string // NAME=VALUE, or NAME for the caller's value
}

// SubmitterVariable is set for a submit command, which may be a wrapper that calls lam. It lists the pid of the
// submitting lam, and the commands of that name that have been called since.
const SubmitterVariable = "LAM_SBATCH"

// ErrInteractive refuses the submission of a job that has a terminal.
var ErrInteractive = errors.New("an interactive job cannot be protected: submit a script, or call lam batch in the session")

// ShellCommand returns a line of shell that runs argv. All usual shells read it alike.
func ShellCommand(argv []string) string {
	words := make([]string, len(argv))
	for i, word := range argv {
		words[i] = usertext.ShellWord(word)
	}
	return strings.Join(words, " ")
}

// FilterEnv returns the variables of env whose names keep accepts.
func FilterEnv(env []string, keep func(name string) bool) (kept []string) {
	for _, v := range env {
		if name, _, _ := strings.Cut(v, "="); keep(name) {
			kept = append(kept, v)
		}
	}
	return kept
}

// IsComment reports whether a line of a script has no command.
func IsComment(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}
