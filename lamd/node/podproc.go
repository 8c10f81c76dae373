package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/lampause/lampause/internal/api/control"
	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/base/wait"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// process is a process of a pod. Its start time distinguishes it from a later process that
// got the same number.
type process struct {
	pid   int
	start uint64 // field 22 of /proc/PID/stat, clock ticks since boot
}

// processOf identifies the process that has the number pid now; false when
// there is none.
func processOf(pid int) (process, bool) {
	st, err := procfs.ReadStat(pid)
	if pid <= 1 || err != nil {
		return process{}, false
	}
	return process{pid, st.StartTicks}, true
}

// processesOf identifies those of pids that exist and belong to the owner, who may have
// reported another user's pid, or a pid may have been reused.
func processesOf(owner int, pids ...int) []process {
	var out []process
	for _, pid := range pids {
		p, ok := processOf(pid)
		if st, err := procfs.ReadStatus(pid); ok && err == nil && st.UID[0] == owner {
			out = append(out, p)
		}
	}
	return out
}

// alive reports whether the process exists and is no zombie.
func (p process) alive() bool {
	st, err := procfs.ReadStat(p.pid)
	return err == nil && st.StartTicks == p.start && st.State != 'Z' && st.State != 'X'
}

// kill ends the process if it is still the same one.
func (p process) kill() {
	if p.alive() {
		_ = syscall.Kill(p.pid, syscall.SIGKILL) // gone already is what we want
	}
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
	kids, _ := procfs.Children(pid) // none: it has ended
	return processesOf(int(cred.Uid), append([]int{pid}, kids...)...)
}

// awaitGone waits until every process is gone or a zombie. A zombie pod-init
// has seen the end of every process of its pid namespace (pid_namespaces(7)).
func awaitGone(ctx context.Context, procs []process) error {
	for _, p := range procs {
		for p.alive() {
			if !wait.Sleep(ctx, pollPod) {
				return fmt.Errorf("process %d of the pod does not end: %w", p.pid, ctx.Err())
			}
		}
	}
	return nil
}

// endLingering ends a pod-init that has outlived its supervisor, after podapi.Linger.
func (p *localPod) endLingering(ctx context.Context) error {
	var init process
	text, _ := os.Readlink(filepath.Join(p.dir, podapi.InitLink)) // else the pod does not linger
	_, _ = fmt.Sscan(text, &init.pid, &init.start)                // likewise
	if owner, err := ownerOf(p.dir); err != nil || !slices.Contains(processesOf(owner, init.pid), init) {
		return nil //nolint:nilerr // the pod has been removed
	}
	linger, cancel := context.WithTimeout(ctx, podapi.Linger)
	defer cancel()
	if awaitGone(linger, []process{init}) != nil {
		init.kill()
	}
	return awaitGone(ctx, []process{init})
}
