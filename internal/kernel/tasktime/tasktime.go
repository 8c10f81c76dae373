// Package tasktime computes the CPU times and start times that a restored job is shown.
//
// No call sets these, so a restore that makes a process or thread anew resets them. A [Table] says what each such task
// had before. The table of a checkpoint has the times that the job saw then, which is what a restart has to add.
package tasktime

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Tick is the unit of the times in /proc/PID/stat and of times(2): USER_HZ is 100 on every processor that we run on.
const Tick = 10 * time.Millisecond

// CPU is processor time, in ticks.
type CPU struct {
	User   uint64 `json:"user,omitempty"`
	System uint64 `json:"system,omitempty"`
}

// Plus returns the sum of two times.
func (c CPU) Plus(o CPU) CPU { return CPU{c.User + o.User, c.System + o.System} }

// Task is a process or thread. The first thread of a process stands for both.
type Task struct {
	Born   uint64 `json:"born"`  // its real start time, which tells it from a later task with its id
	Start  uint64 `json:"start"` // the one that the job sees
	Thread CPU    `json:"thread,omitzero"`

	// The rest is for a process.
	Parent   int `json:"parent,omitempty"`
	Process  CPU `json:"process,omitzero"`  // of all its threads, also ended ones
	Children CPU `json:"children,omitzero"` // that it had reaped
}

// Table has tasks by their ids in the job's pid namespace. It is immutable.
type Table map[int]Task

// Proc is the /proc of a job's pid namespace. Its readers are in one time namespace.
type Proc string

// Stat describes a thread.
func (p Proc) Stat(tid int) (*procfs.Stat, error) { return p.parse(fmt.Sprintf("%d/task/%[1]d", tid)) }

func (p Proc) parse(dir string) (*procfs.Stat, error) {
	text, err := os.ReadFile(string(p) + "/" + dir + "/stat")
	if err != nil {
		return nil, err
	}
	return procfs.ParseStat(text)
}

// Find returns the entry of the task that has an id now.
func (t Table) Find(p Proc, id int) (Task, bool) {
	task, known := t[id]
	if !known {
		return Task{}, false
	}
	if st, err := p.Stat(id); err != nil || st.StartTicks != task.Born {
		return Task{}, false
	}
	return task, true
}

// SumChildren returns the earlier times of the children that a process of the table has reaped by now. One that it has
// outlived counts as reaped.
func (t Table) SumChildren(p Proc, pid int) CPU {
	sum := t[pid].Children
	for id, child := range t {
		if child.Parent != pid {
			continue
		}
		if _, lives := t.Find(p, id); !lives {
			sum = sum.Plus(child.Process).Plus(t.SumChildren(p, id))
		}
	}
	return sum
}

// Read returns the times that frozen processes see while t is in force. It leaves out a task that has just been reaped.
//
// Expected errors: those of /proc.
func (t Table) Read(p Proc, pids []int) (Table, error) {
	now := Table{}
	for _, pid := range pids {
		if err := t.readProcess(p, pid, now); err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESRCH) {
			return nil, fmt.Errorf("times of process %d: %w", pid, err)
		}
	}
	return now, nil
}

// roundUp returns the times of a stat file so that they are no less than those of the CPU clocks, which are finer.
func roundUp(st *procfs.Stat) CPU { return CPU{st.UserTicks + 1, st.SystemTicks + 1} }

func (t Table) readProcess(p Proc, pid int, now Table) error {
	dir := strconv.Itoa(pid)
	whole, err := p.parse(dir)
	if err != nil {
		return err
	}
	tids, err := procfs.Numbered(string(p) + "/" + dir + "/task")
	if err != nil {
		return err
	}
	shift := readBootOffset(string(p)+"/"+dir) - readBootOffset("/proc/self")
	for _, tid := range tids {
		st, err := p.Stat(tid)
		if err != nil {
			return err
		}
		task, known := t[tid]
		if known = known && task.Born == st.StartTicks; !known {
			task = Task{Born: st.StartTicks, Start: st.StartTicks + uint64(shift/Tick)}
		}
		if task.Thread = task.Thread.Plus(roundUp(st)); tid == pid {
			if known {
				task.Children = t.SumChildren(p, pid)
			}
			task.Parent, task.Process = whole.PPid, task.Process.Plus(roundUp(whole))
			task.Children = task.Children.Plus(CPU{whole.ChildUserTicks + 1, whole.ChildSystemTicks + 1})
		}
		now[tid] = task
	}
	return nil
}

// readBootOffset returns what the time namespace of a process adds to start times. Source: time_namespaces(7).
func readBootOffset(dir string) time.Duration {
	var sec, ns, other time.Duration
	text, _ := os.ReadFile(dir + "/timens_offsets") // without time namespaces there is none
	_, _ = fmt.Sscanf(string(text), "monotonic %d %d\nboottime %d %d", &other, &other, &sec, &ns)
	return sec*time.Second + ns
}

// AfterRestart returns the table for processes that were built from the epoch of t.
func (t Table) AfterRestart(p Proc) Table {
	next := Table{}
	for id, task := range t {
		if st, err := p.Stat(id); err == nil {
			task.Born = st.StartTicks
			next[id] = task
		}
	}
	return next
}

// AfterRollback returns the table for processes that have returned to the epoch of t while shown was in force. Only
// the threads and zombies that were made anew get entries. It returns nil if there are none.
func (t Table) AfterRollback(p Proc, shown Table) (next Table) {
	for id, task := range t.AfterRestart(p) {
		if was := shown[id]; task.Born == t[id].Born || task.Born == was.Born {
			continue
		}
		if next == nil {
			next = Table{}
			maps.Copy(next, shown)
		}
		next[id] = task
	}
	return next
}
