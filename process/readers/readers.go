// Package readers waits for processes that a program left behind and that still read
// what it wrote, as `exec > >(tee log)` leaves one in a script. They end by
// themselves; if they were ended with the program, the rest of its output would be
// lost.
package readers

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// patience bounds the wait for readers after the program's end.
type patience struct {
	idle time.Duration // for readers that do nothing
	slow time.Duration // since the last read, for readers that hardly run, such as a server that was left behind
	busy time.Duration // since the last read, for readers that work on what they have read
	open time.Duration // in all, for readers whose pipe somebody still writes to, perhaps for ever
}

func usual() patience {
	return patience{idle: 3 * time.Second, slow: time.Minute, busy: 10 * time.Minute, open: 10 * time.Second}
}

// Wait says which processes are waited for, and how.
type Wait struct {
	// Below lists the processes that were left behind, with their descendants.
	Below func() ([]int, error)
	// Input is the pipe that was the program's own input, as /proc/PID/fd shows it,
	// or empty. It is left out, as nothing in it was written by the program.
	Input string
	// Sleep returns false to end the wait. Oversleeping does not count, as the processes may have been
	// frozen, too.
	Sleep func(time.Duration) bool
	// Taken says that all output is read at once, so that a process that waits long
	// in a write is stuck. Otherwise its reader may just be slow.
	Taken bool
	// Say gets what a user has to know.
	Say func(string)
}

// Await waits until none of the processes reads from a pipe any more. It does not
// wait for others that were left behind, such as daemons, nor for readers that have
// read everything and are idle.
func Await(w Wait) error { return await(w, usual()) }

func await(w Wait, most patience) error {
	var now, worked, read time.Duration // since the start; when the readers last worked, and read
	var last, then readers              // the readers a moment ago, and when they last read
	told := false
	for pause := time.Millisecond; ; pause = min(2*pause, 100*time.Millisecond) {
		open := now < most.open
		r, err := w.among(open)
		if err == nil && len(r.names) == 0 && !open {
			if r, err = w.among(true); len(r.names) > 0 {
				w.Say(fmt.Sprintf("ended with the program: %s, which reads from a pipe that somebody still writes to", strings.Join(r.names, ", ")))
			}
			return err
		}
		if err != nil || len(r.names) == 0 {
			return err
		}
		if r.ran != last.ran || r.writes {
			worked = now
		}
		if then.names == nil || r.left != last.left || r.writes && !w.Taken {
			read, then = now, r
		}
		last = r
		who := strings.Join(r.names, ", ")
		if why := most.over(now-worked, now-read, r.ran-then.ran); why != "" {
			w.Say(fmt.Sprintf("ended with the program: %s, which reads from a pipe and %s", who, why))
			return nil
		}
		if !told && now > most.idle {
			told = true
			w.Say(fmt.Sprintf("the program has ended; waiting for %s, which reads from a pipe", who))
		}
		if !w.Sleep(pause) {
			return nil
		}
		now += pause
	}
}

// over says why the wait for readers ends, "" while it goes on. idle is the time
// since they did anything, unread the time since they read anything, and ran how long
// they have run since then.
func (p patience) over(idle, unread, ran time.Duration) string {
	most := p.slow
	if ran > unread/10 {
		most = p.busy
	}
	switch {
	case idle > p.idle:
		return fmt.Sprintf("did nothing for %v", p.idle)
	case unread > most:
		return fmt.Sprintf("read nothing for %v", most)
	}
	return ""
}

// readers are processes that read a pipe which has data in it or has come to its end.
type readers struct {
	names  []string
	left   int           // bytes in the pipes
	ran    time.Duration // all of them together
	writes bool          // one of them is in a write
}

// add notes process pid, if it still is there.
func (r *readers) add(pid int) {
	st, err := procfs.ReadStat(pid)
	if err != nil {
		return
	}
	r.names = append(r.names, st.Comm)
	call, _ := procfs.Read(pid, "syscall") // it may have ended, which shows
	nr, _, _, inCall := procfs.ParseSyscall(string(call))
	r.writes = r.writes || inCall && (nr == unix.SYS_WRITE || nr == unix.SYS_WRITEV)
	sched, _ := procfs.ReadSchedstat(pid) // likewise
	r.ran += sched.Ran
}

// among finds the readers among the processes. Without open, only pipes count that
// nobody writes to any more.
func (w *Wait) among(open bool) (r readers, err error) {
	sys := kernel.Polling()
	for {
		before, err := w.Below()
		if err != nil {
			return r, err
		}
		r = readers{}
		pipes := map[string]int{}
		for _, pid := range before {
			busy, err := w.reads(sys, pid, pipes, open)
			if err != nil {
				return r, err
			}
			if busy {
				r.add(pid)
			}
		}
		for _, n := range pipes {
			r.left += n
		}
		// A process that ended meanwhile may have been the writer that another one
		// waited for.
		if after, err := w.Below(); err != nil || len(r.names) > 0 || slices.Equal(before, after) {
			return r, err
		}
	}
}

// reads reports whether process pid has data or an end of file to read from a pipe,
// and notes in pipes how much is left.
func (w *Wait) reads(sys *kernel.Sys, pid int, pipes map[string]int, open bool) (bool, error) {
	nums, err := procfs.FDs(pid)
	if err != nil {
		return false, nil //nolint:nilerr // it ended, or belongs to somebody else now
	}
	for _, num := range nums {
		link, err := os.Readlink(procfs.FDPath(pid, num))
		if err != nil || !strings.HasPrefix(link, "pipe:[") || link == w.Input {
			continue
		}
		left, ready, err := readable(sys, pid, num, open)
		if ready {
			pipes[link] = left
		}
		if ready || err != nil && !errors.Is(err, unix.ESRCH) && !errors.Is(err, unix.EBADF) && !errors.Is(err, unix.ENOENT) {
			return ready, err
		}
	}
	return false, nil
}

// readable polls a pipe of a process.
func readable(sys *kernel.Sys, pid, num int, open bool) (left int, ready bool, err error) {
	if info, err := procfs.ReadFDInfo(pid, num); err != nil || info.Flags&unix.O_ACCMODE == unix.O_WRONLY {
		return 0, false, err // a write end only shows the end of its reader
	}
	fd, err := sys.DupFrom(pid, num)
	if errors.Is(err, unix.ENOSYS) { // this fails for the pipes of other users, none of which is between the job's processes
		if fd, err = unix.Open(procfs.FDPath(pid, num), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); errors.Is(err, unix.EACCES) {
			return 0, false, nil
		}
	}
	if err != nil {
		return 0, false, err
	}
	defer func() { err = errors.Join(err, unix.Close(fd)) }()
	var events int16
	if open {
		events = unix.POLLIN
	}
	if events, err = sys.Poll(fd, events, 0); err != nil || events == 0 {
		return 0, false, err
	}
	left, err = unix.IoctlGetInt(fd, unix.TIOCINQ)
	return left, true, err
}
