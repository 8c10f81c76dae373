package node

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/lampause/lampause/internal/control"
)

// process is a process of a pod. Its start time distinguishes it from a later process that
// got the same number.
type process struct {
	pid   int
	start string // field 22 of /proc/PID/stat, clock ticks since boot
}

// processOf identifies the process that has the number pid now; false when
// there is none.
func processOf(pid int) (process, bool) {
	if pid <= 1 {
		return process{}, false
	}
	_, start, ok := procStat(pid)
	return process{pid, start}, ok
}

// processesOf identifies those of pids that exist and belong to the owner, who may have
// reported another user's pid, or a pid may have been reused.
func processesOf(owner int, pids ...int) []process {
	var out []process
	for _, pid := range pids {
		p, ok := processOf(pid)
		if uid, has := uidOf(pid); ok && has && uid == owner {
			out = append(out, p)
		}
	}
	return out
}

// uidOf returns who runs a process; false when there is none.
func uidOf(pid int) (int, bool) {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	if err != nil {
		return 0, false
	}
	_, rest, _ := bytes.Cut(b, []byte("\nUid:"))
	f := bytes.Fields(rest)
	if len(f) == 0 {
		return 0, false
	}
	uid, err := strconv.Atoi(string(f[0]))
	return uid, err == nil
}

// alive reports whether the process exists and is no zombie.
func (p process) alive() bool {
	state, start, ok := procStat(p.pid)
	return ok && start == p.start && state != "Z" && state != "X"
}

// kill ends the process if it is still the same one.
func (p process) kill() {
	if p.alive() {
		_ = syscall.Kill(p.pid, syscall.SIGKILL) // gone already is what we want
	}
}

// procStat reads the state and the start time of a process (proc_pid_stat(5)).
func procStat(pid int) (state, start string, ok bool) {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return "", "", false
	}
	f := bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:]) // f[0] is field 3
	if len(f) < 20 {
		return "", "", false
	}
	return string(f[0]), string(f[19]), true
}

// children lists the children of all threads of a process.
func children(pid int) []int {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	if err != nil {
		return nil
	}
	var out []int
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			continue // the thread has ended
		}
		for _, w := range bytes.Fields(b) {
			if n, err := strconv.Atoi(string(w)); err == nil {
				out = append(out, n)
			}
		}
	}
	return out
}

// processes returns the processes to wait for when the pod ends. If a supervisor never
// identified itself, they are found through its socket: the kernel knows which process
// listens there, even if it does not answer.
func (p *localPod) processes(ctx context.Context) []process {
	if len(p.procs) > 0 {
		return p.procs
	}
	conn, err := dialPod(ctx, p.dir)
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close() }()
	cred, err := control.Peer(conn)
	if err != nil {
		return nil
	}
	pid := int(cred.Pid)
	return processesOf(int(cred.Uid), append([]int{pid}, children(pid)...)...)
}

// awaitGone waits until every process is gone or a zombie. A zombie pod-init
// has seen the end of every process of its pid namespace (pid_namespaces(7)).
func awaitGone(ctx context.Context, procs []process) error {
	tick := time.NewTicker(pollPod)
	defer tick.Stop()
	for _, p := range procs {
		for p.alive() {
			select {
			case <-ctx.Done():
				return fmt.Errorf("process %d of the pod does not end: %w", p.pid, ctx.Err())
			case <-tick.C:
			}
		}
	}
	return nil
}
