package carry

import (
	"context"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Grid Engine and LSF suspend a job by SIGSTOP for its process group. The program has another group, and a stopped
// carrier cannot pass the signal on. So a follower process does, which is in neither group.

// FollowCommand is the command of lam that calls FollowStops.
const FollowCommand = "follow-stops"

const followEvery = 250 * time.Millisecond

// follower is that process.
type follower struct {
	needed bool
	say    func(string)
	end    func() // nil if none runs
}

// set starts or ends the follower, if the batch system needs one. None runs during a checkpoint, which
// would record the program as stopped.
func (f *follower) set(ctx context.Context, on bool) {
	switch {
	case !f.needed || on == (f.end != nil):
		return
	case !on:
		f.end()
		f.end = nil
		return
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", FollowCommand, strconv.Itoa(os.Getpid()))
	cmd.Args[0], cmd.SysProcAttr = "lam", &syscall.SysProcAttr{Setpgid: true}
	lifeline, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		f.needed = false
		f.say("the program may keep running while the job is suspended: " + err.Error())
		return
	}
	f.end = func() {
		lifeline.Close()
		_ = cmd.Wait() // the batch system may have killed it
	}
}

// FollowStops keeps the program of a carrier stopped while the carrier is, until lifeline ends.
func FollowStops(carrier int, lifeline io.Reader) {
	over := make(chan struct{})
	go func() {
		defer close(over)
		_, _ = io.Copy(io.Discard, lifeline) // an error ends it as well
	}()
	var stopped []int
	resume := func() {
		for _, pid := range slices.Backward(stopped) { // children first: a shell takes note of a stopped one
			_ = unix.Kill(pid, unix.SIGCONT) // it may have been killed
		}
		stopped = nil
	}
	defer resume()
	for {
		select {
		case <-over:
			return
		case <-time.After(followEvery):
		}
		if !isStopped(carrier) {
			resume()
			continue
		}
		helpers, _ := procfs.Children(carrier) // the program's init is one; it has to run, as it traces processes
		all, _ := procfs.Tree(carrier)         // what is missed is found in the next round
		for _, pid := range all {
			if pid != carrier && !slices.Contains(helpers, pid) && !slices.Contains(stopped, pid) && !isStopped(pid) && unix.Kill(pid, unix.SIGSTOP) == nil {
				stopped = append(stopped, pid)
			}
		}
	}
}

func isStopped(pid int) bool {
	st, err := procfs.ReadStat(pid)
	return err == nil && st.State == 'T'
}
