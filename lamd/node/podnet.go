package node

import (
	"errors"
	"fmt"
	"os"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/api/podapi"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/process/socket"
)

// met records what a supervisor reports of its pod, limited to processes of the job's
// owner, because they are killed if the pod does not end. Precondition: the pod is busy.
func (p *localPod) met(st podapi.Status) {
	owner, err := ownerOf(p.dir)
	if err != nil {
		return // it is being removed
	}
	p.procs = processesOf(owner, st.SupervisorPID, st.InitPID)
	if len(p.procs) == 0 || p.procs[0].pid != st.SupervisorPID {
		return
	}
	if p.supervisor.Store(&p.procs[0]); p.net == nil {
		p.net = netOf(st.SupervisorPID)
	}
}

// netOf opens the network namespace of a process, nil when it is this daemon's own, or
// the process is gone.
func netOf(pid int) *os.File {
	f, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil
	}
	own, err := os.Stat("/proc/self/ns/net")
	its, err2 := f.Stat()
	if err != nil || err2 != nil || os.SameFile(own, its) {
		_ = f.Close()
		return nil
	}
	return f
}

// disconnect gives up the connections of a pod whose processes are gone. A supervisor
// does so itself, unless it was killed: then the kernel would keep them for minutes, and
// with them the pod's network namespace and its link. Precondition: the pod is
// busy.
func (p *localPod) disconnect(log zerolog.Logger) {
	if p.net == nil {
		return
	}
	// Without root, lamd may not; the supervisor always may.
	if err := socket.New(kernel.New(nil), int(p.net.Fd()), log).Forget(); err != nil && !errors.Is(err, unix.EPERM) {
		log.Warn().Err(err).Uint64("job", uint64(p.id.Job)).Msg("connections of an ended pod live on for a while")
	}
	_ = p.net.Close() // read only
	p.net = nil
}
