package mpi

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
	"github.com/lampause/lampause/mpi/mpilib"
	"github.com/lampause/lampause/mpi/pmi"
)

// The MPI_Init of Open MPI finds no launcher in a pod and makes its process a job of
// its own: rank 0 of 1, and exit code 0. mpirun refuses such programs by their file;
// behind a shell or python only the running process shows it. A variable of the
// library says for certain whether MPI_Init was called, so a library that is only
// loaded does not count, and one that is used late is found.

// A program may end right after MPI_Init, which takes several tenths of a second in Open MPI 4 and
// one in Open MPI 5. The checks must be more frequent than that.
const (
	lookAfter = 50 * time.Millisecond
	lookShare = 100 // checks may use 1/lookShare of a core
)

// On a crowded machine these shares would add up to whole cores. There only the first pods of a job check that
// often, which is enough as ranks mostly do the same; the others do so once they have seen the library.
const (
	eagerPods   = 4
	crowdedLook = 2 * time.Second
)

// watchForeign looks for ranks that use Open MPI, until all ranks have spoken to the
// PMI server. It reports them again after a recovery, which makes earlier events
// void.
func (l *Library) watchForeign(ctx context.Context) error {
	if spec := &l.cfg.Pod.Spec; spec.Ranks < 2 || spec.Launcher != "" {
		return nil // one rank is a job of its own; launchers tell their ranks apart
	}
	runtime.LockOSThread() // its time is measured
	defer runtime.UnlockOSThread()
	told := map[job.Rank]job.Incarnation{}
	look := mpiLook{flags: map[string]initFlag{}, sys: kernel.Polling()}
	least := lookAfter
	if p := l.cfg.Pod; p.Crowded && p.Placement.Pod >= eagerPods {
		least = crowdedLook
	}
	for wait := lookAfter; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(wait):
		}
		began := threadTime()
		phases := l.Phases()
		maps.DeleteFunc(phases, func(_ job.Rank, p pmi.Phase) bool { return p != pmi.Before })
		if len(phases) == 0 {
			return nil
		}
		inc := l.cfg.Header().Incarnation
		for r, pid := range l.cfg.Running() {
			if _, silent := phases[r]; !silent || told[r] == inc {
				continue
			}
			lib, loaded := look.rank(pid)
			if lib != "" {
				told[r] = inc
				l.unserved(r, "Open MPI ("+lib+")")
			}
			if wait = lookAfter; !loaded {
				wait = max(least, lookShare*(threadTime()-began))
			}
			break // one is enough: the ranks of a job mostly do the same
		}
	}
}

// threadTime returns the CPU time of the calling thread. Wall-clock time would include waiting for a
// core, and delay the next check on a busy machine.
func threadTime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t); err != nil {
		return 0 // never, on Linux
	}
	return time.Duration(t.Nano())
}

// mpiLook finds Open MPI in processes. It remembers the files it has seen.
type mpiLook struct {
	sys   *kernel.Sys
	flags map[string]initFlag // by path
}

type initFlag struct {
	offset uint64
	there  bool
}

// rank returns the Open MPI library whose MPI_Init was called by a rank or by a process that it
// started; "" for none. loaded means that one of these processes could call it soon. Processes that
// end meanwhile, or that a launcher of Open MPI started inside the pod, do not count.
func (l *mpiLook) rank(pid int) (called string, loaded bool) {
	pids, _ := procfs.Tree(pid) // none: it has ended
	for _, pid := range pids {
		lib, begun := l.process(pid)
		if lib == "" || launched(pid) {
			continue
		}
		if begun {
			return filepath.Base(lib), true
		}
		loaded = true
	}
	return "", loaded
}

// process returns the file of Open MPI that a process has loaded, and whether it
// called MPI_Init.
func (l *mpiLook) process(pid int) (lib string, begun bool) {
	dir := fmt.Sprintf("/proc/%d/", pid)
	program, err := os.Readlink(dir + "exe")
	if err != nil {
		return "", false
	}
	text, err := os.ReadFile(dir + "maps")
	if err != nil || !l.flag(dir+"exe", program).there && !bytes.Contains(text, []byte("/libmpi")) {
		return "", false // the usual case; the remaining checks cost more
	}
	maps, err := procfs.ParseMaps(text)
	if err != nil {
		return "", false
	}
	before := ""
	for _, m := range maps {
		if m.Path == before {
			continue // the first mapping of a file is where it begins
		}
		before = m.Path
		if m.Gone || m.Path != program && !strings.HasPrefix(filepath.Base(m.Path), "libmpi") {
			continue
		}
		if f := l.flag(dir+"root"+m.Path, m.Path); f.there {
			lib = m.Path
			var state [1]byte
			if l.sys.ReadMem(pid, m.Start+f.offset, state[:]) == nil && state[0] != 0 {
				return lib, true
			}
		}
	}
	return lib, false
}

// flag inspects the file that a process knows as name, and caches the result: files do not change
// while a job starts.
func (l *mpiLook) flag(path, name string) initFlag {
	f, known := l.flags[name]
	if !known {
		var err error
		if f.offset, f.there, err = mpilib.InitFlag(path); err == nil { // else the process has ended
			l.flags[name] = f
		}
	}
	return f
}

// launched reports whether a launcher of Open MPI started the process: then it is
// part of a job that the program runs by itself. Our own ranks have no such variable,
// though they have OMPI_COMM_WORLD_RANK.
func launched(pid int) bool {
	env, err := procfs.Environ(pid)
	return err == nil && slices.ContainsFunc(env, func(v string) bool { return strings.HasPrefix(v, "PMIX_RANK=") })
}
