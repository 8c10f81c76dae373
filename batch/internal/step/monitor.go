package step

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/lampause/lampause/batch/internal/step/mpi"
	"github.com/lampause/lampause/batch/internal/step/node"
	"github.com/lampause/lampause/internal/base/usertext"
)

// TaskSignalBase plus N, sent to srun, gives signal N to its tasks, as "scancel --signal" would.
const TaskSignalBase = 40

const lastSignal = 64

func catchSignals(ignored []syscall.Signal) <-chan os.Signal {
	wanted := []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2}
	for s := syscall.Signal(TaskSignalBase + 1); s <= lastSignal; s++ {
		wanted = append(wanted, s)
	}
	signals, discarded := make(chan os.Signal, 16), make(chan os.Signal, 1)
	signal.Notify(discarded, syscall.SIGPIPE)
	for _, s := range wanted {
		if slices.Contains(ignored, s) {
			signal.Notify(discarded, s)
		} else {
			signal.Notify(signals, s)
		}
	}
	return signals
}

// event is news from a node.
type event struct {
	host  string
	exits []node.Exit
	mpi   *mpi.Message
	done  bool  // the node's last event
	err   error // kills the step
}

// monitor follows a running step: it reports the ends of tasks, and decides when the others are killed.
type monitor struct {
	*runner
	conns     []*node.Conn
	events    chan event
	ranks     *mpi.Job
	abortCode int

	ended            map[int]syscall.WaitStatus // by rank
	failure          error
	killed           bool // a task got SIGKILL, and not from srun
	ending           bool
	interrupted      time.Time
	waitOver, killAt <-chan time.Time
}

func newMonitor(r *runner) *monitor {
	return &monitor{runner: r, events: make(chan event), ended: map[int]syscall.WaitStatus{}}
}

// run returns srun's exit status when all nodes are done.
func (m *monitor) run() (int, error) {
	timeLimit := after(m.options.Time)
	for left := len(m.conns); left > 0; {
		select {
		case e := <-m.events:
			m.record(e)
			m.relayMPI(e)
			if e.done {
				left--
			}
		case s := <-m.signals:
			m.handle(s.(syscall.Signal))
		case a := <-m.ranks.Aborted:
			m.abort(a)
		case <-timeLimit:
			m.terminate(" DUE TO TIME LIMIT")
		case <-m.waitOver:
			m.inform("First task exited %.0fs ago", m.options.Wait.Seconds())
			m.showTasks()
			m.kill()
		case <-m.killAt:
			m.signal(syscall.SIGKILL)
		}
	}
	return cmp.Or(m.endMPI(), exitStatus(m.ended)), m.failure
}

func (m *monitor) record(e event) {
	if e.err != nil {
		m.failure, m.ending = cmp.Or(m.failure, e.err), true
		m.signal(syscall.SIGKILL)
	}
	if len(m.ended) == 0 && len(e.exits) > 0 {
		m.waitOver = after(m.options.Wait)
	}
	failed := map[syscall.WaitStatus][]int{}
	for _, exit := range e.exits {
		if m.ended[exit.Rank] = exit.Status; exit.Status != 0 {
			failed[exit.Status] = append(failed[exit.Status], exit.Rank)
			m.killed = m.killed || !m.ending && exit.Status.Signal() == syscall.SIGKILL
		}
	}
	for _, status := range slices.Sorted(maps.Keys(failed)) {
		complain("%s: %s: %s", e.host, taskList(failed[status]), describe(status))
	}
	if len(failed) > 0 && m.options.KillOnBadExit && !m.ending {
		m.inform("Terminating StepId=%s", m.plan.name())
		m.terminate("")
	}
}

func (m *monitor) handle(s syscall.Signal) {
	switch {
	case s == TaskSignalBase+syscall.SIGKILL:
		m.kill()
	case s > TaskSignalBase:
		m.signal(s - TaskSignalBase)
	case s == syscall.SIGUSR1 || s == syscall.SIGUSR2:
		m.signal(s)
	case s != syscall.SIGINT || m.options.QuitOnInterrupt:
		m.inform("forcing job termination")
		m.kill()
	case m.options.ForwardInterrupt:
		m.inform("sending Ctrl-C to StepId=%s", m.plan.name())
		m.signal(s)
	case time.Since(m.interrupted) < time.Second:
		m.inform("sending Ctrl-C to StepId=%s", m.plan.name())
		m.signal(s)
		m.kill()
	default:
		m.interrupted = time.Now()
		m.inform("interrupt (one more within 1 sec to abort)")
		m.showTasks()
	}
}

// terminate asks the tasks to end, and kills them after the site's KillWait.
func (m *monitor) terminate(reason string) {
	m.announceEnd(reason)
	m.signal(syscall.SIGCONT)
	m.signal(syscall.SIGTERM)
	m.killAt = time.After(m.job.Site.Seconds("KillWait", 30))
}

func (m *monitor) kill() {
	m.announceEnd("")
	m.signal(syscall.SIGKILL)
}

func (m *monitor) announceEnd(reason string) {
	if !m.ending && len(m.ended) < m.plan.Layout.Tasks() {
		fmt.Fprintf(os.Stderr, "slurmstepd: error: *** STEP %s ON %s CANCELLED AT %s%s ***\n",
			m.plan.name(), m.conns[0].Host, time.Now().Format("2006-01-02T15:04:05"), reason)
	}
	m.ending = true
}

func (m *monitor) signal(s syscall.Signal) {
	for _, conn := range m.conns {
		conn.Send(node.Order{Signal: s})
	}
}

func (m *monitor) showTasks() {
	ranks := map[string][]int{}
	for rank := range m.plan.Layout.Tasks() {
		state := "running"
		if status, ok := m.ended[rank]; status != 0 {
			state = "exited abnormally"
		} else if ok {
			state = "exited"
		}
		ranks[state] = append(ranks[state], rank)
	}
	for _, state := range slices.Backward(slices.Sorted(maps.Keys(ranks))) {
		m.inform("StepId=%s %s: %s", m.plan.name(), taskList(ranks[state]), state)
	}
}

func taskList(ranks []int) string {
	if len(ranks) == 1 {
		return fmt.Sprint("task ", ranks[0])
	}
	return "tasks " + usertext.Ranges(ranks, ",")
}

func describe(status syscall.WaitStatus) string {
	switch {
	case status.Exited():
		return fmt.Sprint("Exited with exit code ", status.ExitStatus())
	case status.CoreDump():
		return node.Capitalized(status.Signal()) + " (core dumped)"
	}
	return node.Capitalized(status.Signal())
}

// exitStatus is 128 plus the highest signal that ended a task, or else the highest exit code.
func exitStatus(ended map[int]syscall.WaitStatus) int {
	var bySignal, byCode int
	for _, status := range ended {
		if status.Signaled() {
			bySignal = max(bySignal, 128+int(status.Signal()))
		} else {
			byCode = max(byCode, status.ExitStatus())
		}
	}
	return cmp.Or(bySignal, byCode)
}
