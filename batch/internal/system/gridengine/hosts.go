package gridengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/lampause/lampause/batch/internal/host"
	"github.com/lampause/lampause/batch/internal/system"
	"github.com/lampause/lampause/internal/base/statefile"
)

// ID implements system.Allocation.
func (r *run) ID() string { return r.name(".") }

// Hosts implements system.Allocation. A line of the host file has a host, its slots, its queue and its binding.
func (r *run) Hosts(context.Context) ([]system.Host, error) {
	if r.Getenv("PE_HOSTFILE") == "" {
		return []system.Host{{Name: cmp.Or(r.config["host"], host.Name()), Slots: 1}}, nil
	}
	text, err := statefile.Read(r.Getenv("PE_HOSTFILE"), statefile.Large)
	var slots []string
	for line := range strings.Lines(string(text)) {
		var h system.Host
		if _, err := fmt.Sscan(line, &h.Name, &h.Slots); err != nil || h.Slots < 1 {
			return nil, fmt.Errorf("PE_HOSTFILE has a line without a host and its slots: %q", line)
		}
		slots = append(slots, system.SlotsOf([]system.Host{h})...)
	}
	return system.HostsOf(slots), err
}

// NodeMemory implements system.Allocation.
func (*run) NodeMemory() int64 { return 0 }

var looseIntegration = regexp.MustCompile(`(?m)^control_slaves\s+FALSE`)

// Launch implements system.Allocation. A task that dies of a signal would end the whole job, so its shell exits
// normally.
func (r *run) Launch(ctx context.Context, _ []system.Host) (system.Launch, error) {
	start := []string{locate(r.Client, "qrsh"), "-inherit", "-nostdin", "-V"}
	if pe, _ := ask(ctx, r.Client, "qconf", "-sp", r.Getenv("PE")); looseIntegration.MatchString(pe) { // qrsh reports other causes
		start = []string{"ssh", "-n", "-o", "BatchMode=yes", "-o", "ConnectTimeout=10"}
	}
	return system.Launch{On: func(host string, argv []string) []string {
		return append(start[:len(start):len(start)], host, system.ShellCommand(argv)+"; exit 0")
	}}, nil
}

// View implements system.Allocation.
func (r *run) View(hosts []system.Host) system.View {
	var lines []string
	for _, h := range hosts {
		lines = append(lines, fmt.Sprintf("%s %d %s@%[1]s UNDEFINED", h.Name, h.Slots, r.Getenv("QUEUE")))
	}
	slots, count := system.SlotsOf(hosts), strconv.Itoa(len(hosts))
	return system.View{
		Variables: map[string]string{"NHOSTS": count, "NQUEUES": count, "NSLOTS": strconv.Itoa(len(slots))},
		Files:     map[string]string{"PE_HOSTFILE": system.Lines(lines)}, Slots: slots,
	}
}

// PlanTasks implements system.Detector.
func (s Scheduler) PlanTasks(argv []string, job system.TaskContext) (*system.Tasks, error) {
	options, operands := system.SplitOptions(argv[1:], s.CountValues)
	has := func(name string) bool {
		_, found := options.Last(name)
		return found
	}
	if !has("-inherit") {
		return nil, nil //nolint:nilnil // as the interface says
	}
	if len(operands) < 2 {
		return nil, errors.New("usage: qrsh -inherit [OPTIONS] HOST COMMAND")
	}
	task := system.Task{Host: operands[0], Argv: operands[1:]}
	if !has("-noshell") {
		task.Argv = []string{cmp.Or(job.Getenv("SHELL"), "/bin/sh"), "-c", strings.Join(operands[1:], " ")}
	}
	for _, o := range options {
		if o[0] == "-v" {
			task.Variables = append(task.Variables, strings.Split(o[1], ",")...)
		}
	}
	tasks := &system.Tasks{Each: []system.Task{task}, Inherits: has("-V"), Input: !has("-nostdin")}
	if !has("-cwd") {
		tasks.Dir = cmp.Or(options.Value("-wd"), job.Getenv("SGE_CWD_PATH"), job.Getenv("HOME"))
	}
	return tasks, nil
}
