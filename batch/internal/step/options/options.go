// Package options reads the command line and the input variables of srun. One table says of every option
// whether it is followed, refused, or ignored with or without a warning.
package options

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/lampause/lampause/batch/internal/step/site"
	"github.com/lampause/lampause/mpi/rankenv"
)

// Options is what a call of srun asks for. A zero value means that the option was not given.
type Options struct {
	Program  []string // with its arguments
	Warnings []string // about options that have no effect

	Tasks, MinNodes, MaxNodes    int
	CPUsPerTask, TasksPerNode    int
	TasksPerCore, ThreadsPerCore int
	MemPerNodeMB, MemPerCPUMB    int
	NodeList, Exclude            []string
	Relative                     int
	Distribution                 Distribution
	Binding                      Binding
	Hint                         string
	Overcommit, Overlap          bool
	Exact                        bool // the step takes the CPUs that it needs, and not all of its nodes'

	Name, Dir, Export, Propagate, MPI      string
	Broadcast                              string
	Prolog, Epilog, TaskProlog, TaskEpilog string
	PreserveEnv, MultiProg                 bool

	Input, Output, Error             string
	Append, Label, Unbuffered, Quiet bool

	Immediate, Time, Wait             time.Duration
	KillOnBadExit                     bool
	ForwardInterrupt, QuitOnInterrupt bool
	IgnoredSignals                    []syscall.Signal

	Help, Version bool

	jobID string
	whole bool
	typed map[string]bool // the options that are set; true for those of the command line
}

// IsSet reports whether the command line or a variable has set an option.
func (o *Options) IsSet(name string) bool {
	_, ok := o.typed[name]
	return ok
}

// OnCommandLine reports whether the command line has set an option.
func (o *Options) OnCommandLine(name string) bool { return o.typed[name] }

// Parse reads the site's defaults, the input variables and the command line, of which the later overrule
// the earlier. It also reads the host files that they name.
//
// Expected errors: one for users, which names the option or the variable.
func Parse(args []string, getenv func(string) string) (*Options, error) {
	given, program, err := Scan(args)
	if err != nil {
		return nil, err
	}
	config := site.Read(getenv)
	o := &Options{Program: program, typed: map[string]bool{}}
	o.KillOnBadExit, o.Append = isOn(config["KillOnBadExit"]), isOn(config["JobFileAppend"])
	o.Wait = config.Seconds("WaitTime", 0)
	for _, g := range given {
		o.typed[canonical(g.Name)] = true
	}
	table := o.table()
	for _, r := range table {
		if err := o.readVariables(r, getenv, config); err != nil {
			return nil, err
		}
	}
	for _, g := range given {
		r := table[slices.IndexFunc(table, func(r row) bool { return r.syntax.Name() == g.Name })]
		if err := o.set(r, g.Value, getenv); err != nil {
			return nil, fmt.Errorf("option --%s: %w", g.Name, err)
		}
	}
	if err := cmp.Or(o.complete(getenv), o.check(getenv)); err != nil {
		return nil, err
	}
	return o, nil
}

// set stores the value of an option, or warns that it has no effect. lam srun has always accepted devices.
func (o *Options) set(r row, value string, getenv func(string) string) error {
	err := r.set(value)
	switch {
	case errors.Is(err, errTuning):
	case errors.As(err, new(resourceError)) && getenv(rankenv.SrunVariable) != "":
		err = fmt.Errorf("is %w", err)
	default:
		return err
	}
	o.Warnings = slices.Compact(append(o.Warnings, fmt.Sprintf("--%s %v", r.syntax.Name(), err)))
	return nil
}

// canonical maps the old spellings of an option to today's.
func canonical(name string) string {
	if name == "tasks-per-node" {
		return "ntasks-per-node"
	}
	return strings.ReplaceAll(name, "_", "-")
}

func (o *Options) readVariables(r row, getenv func(string) string, config site.Config) error {
	name := r.syntax.Name()
	for variable := range strings.FieldsSeq(r.variables) {
		value := getenv(variable)
		switch {
		case o.typed[name], value == "", !r.syntax.allowsValue() && !isOn(value):
			continue
		case variable == "SLURM_CPUS_PER_TASK" && config.Before(23, 11) && !config.Before(22, 5):
			continue // in these releases, steps do not inherit sbatch's --cpus-per-task
		case variable == "SRUN_CPUS_PER_TASK" && len(config) > 0 && !config.Before(24, 11):
			continue
		}
		if err := o.set(r, value, getenv); err != nil {
			return fmt.Errorf("variable %s (--%s): %w", variable, name, err)
		}
		o.typed[name] = false
	}
	return nil
}

func isOn(value string) bool {
	n, err := strconv.Atoi(value)
	return err == nil && n != 0 || strings.EqualFold(value, "yes")
}

// complete derives what options imply.
func (o *Options) complete(getenv func(string) string) error {
	if o.Distribution.Nodes == Arbitrary { // the list overrules the job's numbers, unless it alone chose the method
		if o.MinNodes = 0; !o.typed["ntasks"] {
			o.Tasks = 0
		}
	}
	if file := getenv("SLURM_HOSTFILE"); file != "" && o.NodeList == nil {
		if err := hostsInFile(&o.NodeList)(file); err != nil {
			return fmt.Errorf("variable SLURM_HOSTFILE: %w", err)
		}
		o.Distribution.Nodes = Arbitrary
	}
	if o.Distribution.Nodes == Arbitrary && o.NodeList == nil {
		if err := hosts(&o.NodeList)(getenv("SLURM_ARBITRARY_NODELIST")); err != nil {
			return fmt.Errorf("variable SLURM_ARBITRARY_NODELIST: %w", err)
		}
	}
	if d := &o.Distribution; d.Nodes == Plane && d.PlaneSize == 0 {
		if err := number(&d.PlaneSize, 1)(getenv("SLURM_DIST_PLANESIZE")); err != nil {
			return errors.New("option --distribution: give the size, as in plane=2")
		}
	}
	switch {
	case o.Hint == "":
	case o.typed["threads-per-core"] || o.typed["ntasks-per-core"] || o.typed["cpu-bind"] && o.Binding.Kind != "":
		o.Hint = ""
	case o.Hint == "nomultithread" || o.Hint == "compute_bound" || o.Hint == "memory_bound":
		o.ThreadsPerCore = 1
	}
	o.Exact = (o.Exact || o.CPUsPerTask > 0 && !o.Overcommit || o.IsSet("threads-per-core")) && !o.whole
	return nil
}

func (o *Options) check(getenv func(string) string) error {
	switch {
	case len(o.Program) == 0 && !o.Help && !o.Version && o.MPI != "list":
		return errors.New("the program is missing")
	case o.jobID != "" && o.jobID != getenv("SLURM_JOB_ID"):
		return fmt.Errorf("option --jobid: %w", refuse("steps run in the job of their script")(""))
	case o.typed["relative"] && (o.NodeList != nil || o.Exclude != nil):
		return errors.New("--relative cannot be combined with --nodelist or --exclude")
	case o.Tasks == 0 && (o.typed["extra-node-info"] || o.typed["sockets-per-node"] && o.typed["cores-per-socket"]):
		return errors.New("--extra-node-info, --sockets-per-node and --cores-per-socket do not set the number of tasks under lampause: add --ntasks")
	case o.typed["mem"] && o.typed["mem-per-cpu"]:
		return errors.New("--mem cannot be combined with --mem-per-cpu")
	case o.typed["exclusive"] && o.typed["overlap"]:
		return errors.New("--exclusive cannot be combined with --overlap")
	case o.Distribution.Nodes == Arbitrary && o.NodeList == nil:
		return errors.New("--distribution=arbitrary needs --nodelist or SLURM_HOSTFILE")
	}
	return nil
}
