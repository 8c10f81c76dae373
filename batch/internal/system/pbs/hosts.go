package pbs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/lampause/lampause/batch/internal/system"
)

// ID implements system.Allocation.
func (r *run) ID() string { return r.id }

// Hosts implements system.Allocation.
func (r *run) Hosts(context.Context) ([]system.Host, error) {
	slots, err := system.ReadWords(r.Getenv("PBS_NODEFILE"))
	if err != nil {
		return nil, fmt.Errorf("read PBS_NODEFILE: %w", err)
	}
	return system.HostsOf(slots), nil
}

// NodeMemory implements system.Allocation.
func (*run) NodeMemory() int64 { return 0 }

// Launch implements system.Allocation.
func (r *run) Launch(context.Context, []system.Host) (system.Launch, error) {
	tmrsh := locate(r.Client, "pbs_tmrsh")
	if tmrsh == "pbs_tmrsh" {
		return system.Launch{}, errors.New("this PBS has no pbs_tmrsh")
	}
	if dir := r.Getenv("PBS_JOBDIR"); strings.HasPrefix(filepath.Base(dir), "pbs."+r.id) {
		return system.Launch{}, errors.New("with sandbox=PRIVATE, PBS removes the directory that they share after each run")
	}
	return system.Launch{On: func(host string, argv []string) []string { return append([]string{tmrsh, host}, argv...) }}, nil
}

// View implements system.Allocation.
func (*run) View(hosts []system.Host) system.View {
	slots := system.SlotsOf(hosts)
	return system.View{Files: map[string]string{"PBS_NODEFILE": system.Lines(slots)}, Unset: []string{"PBS_MOMPORT", "PBS_JOBCOOKIE"}, Slots: slots}
}

// PlanTasks implements system.Detector. Tasks get no shell, and begin as the script did.
func (Scheduler) PlanTasks(argv []string, job system.TaskContext) (*system.Tasks, error) {
	tasks := &system.Tasks{Dir: cmp.Or(job.Getenv("PBS_JOBDIR"), job.Getenv("HOME"))}
	hosts := system.HostsOf(job.Slots)
	add := func(host string, argv []string) {
		node := slices.IndexFunc(hosts, func(h system.Host) bool { return h.Name == host })
		tasks.Each = append(tasks.Each, system.Task{Host: host, Argv: argv, Variables: []string{
			"PBS_NODENUM=" + strconv.Itoa(max(node, 0)), fmt.Sprintf("PBS_TASKNUM=%08X", len(tasks.Each)+2), // the script is task 1
		}})
	}
	flags := pflag.NewFlagSet(argv[0], pflag.ContinueOnError)
	flags.SetInterspersed(false)
	if argv[0] == "pbs_tmrsh" {
		host, command, err := parseTmrsh(flags, argv[1:])
		add(host, command)
		return tasks, err
	}
	copies, index := flags.IntP("copies", "c", len(job.Slots), ""), flags.IntP("node", "n", -1, "")
	flags.BoolVarP(&tasks.InTurn, "synchronous", "s", false, "")
	flags.BoolP("verbose", "v", false, "")
	flags.BoolP("no-obits", "o", false, "")
	if flags.Usage = func() {}; flags.Parse(argv[1:]) != nil || flags.NArg() == 0 || *copies < 1 {
		return nil, errors.New("usage: pbsdsh [-c COPIES | -n INDEX] [-s] [-v] [-o] -- PROGRAM [ARG...]")
	}
	if *index >= 0 {
		*copies = 1
	}
	for i := range *copies {
		add(job.Slots[(max(*index, 0)+i)%len(job.Slots)], flags.Args())
	}
	tasks.Failure = func(task, status int) string { return fmt.Sprintf("pbsdsh: task 0x%08X exit status %d", task, status) }
	return tasks, nil
}

// parseTmrsh reads the arguments of pbs_tmrsh, which has the options of rsh before and after the host.
func parseTmrsh(flags *pflag.FlagSet, args []string) (host string, command []string, _ error) {
	flags.BoolP("no-input", "n", false, "")
	flags.StringP("login", "l", "", "")
	if flags.Usage = func() {}; flags.Parse(args) == nil && flags.NArg() > 1 {
		if host = flags.Arg(0); flags.Parse(flags.Args()[1:]) == nil && flags.NArg() > 0 {
			return host[strings.LastIndexByte(host, '@')+1:], flags.Args(), nil
		}
	}
	return "", nil, errors.New("usage: pbs_tmrsh [-n] [-l USER] HOST COMMAND")
}
