// Package shell finds and examines the batch script that has called lam, from outside and through /proc.
package shell

import (
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Tick is the resolution of a process's start time.
const Tick = 10 * time.Millisecond

// Script is a batch script as one of its commands sees it.
type Script struct {
	Command int // pid
	// Callers are the script, and the subshells and tools between it and the command, outermost first. There are
	// none if the script has replaced itself by the command, or if a person is typing.
	Callers []int

	programs []int // the ancestors in its session below any interactive shell, outermost first
	wrote    bool  // the command's process has run a child or written something, before it became lam
}

// Find returns the script of a command: the ancestors in its session that were started with the same value of
// one of the variables, which identify a job. If the command is this process, Find comes before its first write.
func Find(command int, variables []string) Script {
	s := Script{Command: command}
	own, err := procfs.ReadStat(command)
	if err != nil {
		return s
	}
	s.wrote = own.ChildFlt > 0 || command == os.Getpid() && hasWritten(command)
	ids, _ := procfs.Environ(command) // without them no ancestor matches
	ids = slices.DeleteFunc(ids, func(v string) bool {
		name, value, _ := strings.Cut(v, "=")
		return value == "" || !slices.Contains(variables, name)
	})
	for pid, inJob := own.PPid, own.TTY == 0; pid > 1; {
		st, err := procfs.ReadStat(pid)
		if err != nil || st.Session != own.Session || interactive(pid) {
			break
		}
		env, _ := procfs.Environ(pid) // unreadable in the batch system's daemon
		// A job may run inside another one, whose script has only the outer job's variable.
		if inJob = inJob && sameJob(env, ids, variables); inJob {
			s.Callers = slices.Insert(s.Callers, 0, pid)
		}
		s.programs, pid = slices.Insert(s.programs, 0, pid), st.PPid
	}
	return s
}

// sameJob reports whether env has the first of the variables that is among ids, with the same value.
func sameJob(env, ids, variables []string) bool {
	for _, name := range variables {
		if i := slices.IndexFunc(ids, func(v string) bool { return strings.HasPrefix(v, name+"=") }); i >= 0 {
			return slices.Contains(env, ids[i])
		}
	}
	return false
}

// PID returns the outermost process of the script.
func (s Script) PID() int { return append(slices.Clone(s.Callers), s.Command)[0] }

// Age returns for how long the script has run, rounded up by at most a Tick; 0 if it has ended.
func (s Script) Age() time.Duration { return ageOf(s.PID()) }

func ageOf(pid int) time.Duration {
	var now unix.Timespec
	st, err := procfs.ReadStat(pid)
	if err != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) != nil {
		return 0
	}
	return time.Duration(now.Nano()) - time.Duration(st.StartTicks)*Tick
}

// Idle reports whether the script has neither run another command nor written anything.
func (s Script) Idle() bool {
	return !s.wrote && !slices.ContainsFunc(s.Callers, func(pid int) bool {
		st, err := procfs.ReadStat(pid)
		return err != nil || st.ChildFlt > 0 || hasWritten(pid)
	})
}

// hasWritten does not count the eight bytes by which Go's runtime wakes itself.
func hasWritten(pid int) bool {
	text, _ := procfs.Read(pid, "io") // not in every kernel
	bytes, _ := procfs.Counter(text, "wchar:")
	calls, _ := procfs.Counter(text, "syscw:")
	return bytes > 0 && (pid != os.Getpid() || bytes != 8*calls)
}

// Traps reports whether the script handles SIGTERM. Shells also do so for a trap on EXIT.
func (s Script) Traps() bool { return slices.ContainsFunc(s.Callers, traps) }

// Trapping returns the Shells that handle SIGTERM.
func (s Script) Trapping() []int {
	return slices.DeleteFunc(slices.Clone(s.Shells()), func(pid int) bool { return !isShell(pid) || !traps(pid) })
}

func traps(pid int) bool {
	st, err := procfs.ReadStatus(pid)
	return err == nil && st.SigCgt&(1<<(unix.SIGTERM-1)) != 0
}

// processes lists the script and its descendants, without the protected programs.
func (s Script) processes() []int {
	namespace := func(pid int) string {
		link, _ := os.Readlink(procfs.Path(pid, "ns/pid"))
		return link
	}
	all, _ := procfs.Tree(s.PID()) // it may have ended
	own := namespace(s.PID())
	return slices.DeleteFunc(all, func(pid int) bool { return namespace(pid) != own })
}

// Outputs returns the files that the script's processes have open for writing, with true for those that they
// only append to.
func (s Script) Outputs() map[string]bool { return findOutputs(append(s.processes(), os.Getpid())) }

func findOutputs(pids []int) map[string]bool {
	open := map[string]bool{}
	for _, pid := range pids {
		fds, _ := procfs.FDs(pid)
		for _, fd := range fds {
			path, _ := os.Readlink(procfs.FDPath(pid, fd))
			if !strings.HasPrefix(path, "/") {
				continue
			}
			if info, err := procfs.ReadFDInfo(pid, fd); err == nil && info.Flags&unix.O_ACCMODE != unix.O_RDONLY {
				appends, known := open[path]
				open[path] = info.Flags&unix.O_APPEND != 0 && (appends || !known)
			}
		}
	}
	return open
}

// Others returns the Fingerprint of each process that the script runs beside the command.
func (s Script) Others() (all []string) {
	own, _ := procfs.Tree(s.Command)
	for _, pid := range s.processes() {
		if !slices.Contains(own, pid) && !slices.Contains(s.Callers, pid) {
			all = append(all, Fingerprint(pid))
		}
	}
	return all
}

// Fingerprint identifies the command line and the working directory of a process.
func Fingerprint(pid int) string {
	line, _ := procfs.Read(pid, "cmdline")
	dir, _ := os.Readlink(procfs.Path(pid, "cwd"))
	return fmt.Sprintf("%.8x", sha256.Sum256(append(line, dir...)))
}
