package lsf

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
)

// ID implements system.Allocation.
func (r *run) ID() string {
	if task := taskOf(r.Client); task != "" {
		return r.Getenv("LSB_JOBID") + "[" + task + "]"
	}
	return r.Getenv("LSB_JOBID")
}

// Hosts implements system.Allocation. LSB_MCPU_HOSTS has each host with its slots.
func (r *run) Hosts(context.Context) ([]system.Host, error) {
	var hosts []system.Host
	for pair := range slices.Chunk(strings.Fields(r.Getenv("LSB_MCPU_HOSTS")), 2) {
		slots, err := strconv.Atoi(pair[len(pair)-1])
		if err != nil || len(pair) < 2 || slots < 1 {
			return nil, fmt.Errorf("LSB_MCPU_HOSTS has no host with its slots at %q", strings.Join(pair, " "))
		}
		hosts = append(hosts, system.Host{Name: pair[0], Slots: slots})
	}
	if hosts == nil {
		return []system.Host{{Name: host.Name(), Slots: 1}}, nil
	}
	return system.HostsOf(system.SlotsOf(hosts)), nil
}

// NodeMemory implements system.Allocation.
func (*run) NodeMemory() int64 { return 0 }

// Launch implements system.Allocation. volclava has only lsrun.
func (r *run) Launch(context.Context, []system.Host) (system.Launch, error) {
	blaunch, lsrun := locate(r.Client, "blaunch"), locate(r.Client, "lsrun")
	return system.Launch{On: func(host string, argv []string) []string {
		if blaunch == "blaunch" {
			return append([]string{lsrun, "-m", host, "--"}, argv...)
		}
		return append([]string{"env", "LSB_DJOB_COMMFAIL_ACTION=IGNORE_COMMFAIL", blaunch, "-n", host}, argv...)
	}}, nil
}

// View implements system.Allocation.
func (*run) View(hosts []system.Host) system.View {
	slots, pairs := system.SlotsOf(hosts), ""
	for _, h := range hosts {
		pairs += fmt.Sprintf("%s %d ", h.Name, h.Slots)
	}
	count := strconv.Itoa(len(slots))
	return system.View{
		Variables: map[string]string{"LSB_HOSTS": strings.Join(slots, " "), "LSB_MCPU_HOSTS": pairs, "LSB_DJOB_NUMPROC": count, "LSB_MAX_NUM_PROCESSORS": count},
		Files:     map[string]string{"LSB_DJOB_HOSTFILE": system.Lines(slots), "LSB_DJOB_RANKFILE": system.Lines(slots)},
		Unset:     []string{"LSB_AFFINITY_HOSTFILE"}, Slots: slots,
	}
}

// PlanTasks implements system.Detector. Source: blaunch and lsrun in the command reference of LSF 10.1.
func (Scheduler) PlanTasks(argv []string, job system.TaskContext) (*system.Tasks, error) {
	options, command := system.SplitOptions(argv[1:], func(args []string) int {
		if system.HasWord("-m -R -u -z", args[0]) {
			return 1
		}
		return 0
	})
	if len(command) > 0 && command[0] == "--" {
		command = command[1:]
	}
	hosts, err := strings.Fields(options.Value("-z -m")), error(nil)
	isHost := len(command) > 0 && slices.ContainsFunc(job.Slots, func(slot string) bool { return strings.HasPrefix(slot+".", command[0]+".") })
	switch file := options.Value("-u"); {
	case argv[0] == "lsrun": // it chooses one
		hosts = append(hosts, job.Slots...)[:1]
	case file != "":
		hosts, err = system.ReadWords(file)
	case len(hosts) > 0:
	case isHost:
		hosts, command = command[:1], command[1:]
	default:
		hosts = job.Slots
	}
	if len(command) == 0 {
		return nil, errors.New("missing COMMAND")
	}
	if _, direct := options.Last("-no-shell"); argv[0] == "blaunch" && !direct {
		command = []string{"/bin/sh", "-c", strings.Join(command, " ")}
	}
	_, noInput := options.Last("-n")
	tasks := &system.Tasks{Inherits: true, Input: !noInput}
	for i, host := range hosts {
		tasks.Each = append(tasks.Each, system.Task{Host: host, Argv: command, Variables: []string{"LSF_PM_TASKID=" + strconv.Itoa(i+1)}})
	}
	return tasks, err
}
