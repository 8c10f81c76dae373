package times

import (
	"cmp"
	"errors"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// The stat file of a restored task is replaced by a memfd. That gets a descriptor whose reads are announced, so that it
// can be filled again for a program that keeps it open. Checkpoints contain the numbers and the name.
const (
	firstStatFD = 908
	lastStatFD  = 915
	copyName    = "lam-stat:" // followed by the path
)

var statPath = regexp.MustCompile(`^/proc/(self|thread-self|\d+)(?:/task/(\d+))?/stat$`)

// IsStatFile reports whether a path is that of the times of a process or thread.
func IsStatFile(name string) bool { return statPath.MatchString(name) }

// findStatFile returns the path that the caller means, with numbers in place of self; "" if it is no stat file.
func (r request) findStatFile(dir int, name string) string {
	if !path.IsAbs(name) {
		link := procfs.FDPath(r.Thread.ID, dir)
		if dir == unix.AT_FDCWD {
			link = procfs.Path(r.Thread.ID, "cwd")
		}
		name = r.Thread.ReadLink(unix.AT_FDCWD, link) + "/" + name
	}
	parts := statPath.FindStringSubmatch(path.Clean(name))
	switch {
	case parts == nil:
		return ""
	case parts[1] == "thread-self":
		return procfs.Path(r.Thread.ID, procfs.ThreadStat(r.Thread.ID))
	}
	return strings.Replace(parts[0], "self", strconv.Itoa(r.h.findProcess(r.Thread.ID)), 1)
}

// correctStat returns the contents of a stat file. Source: proc_pid_stat(5).
//
// Expected errors: ESRCH if it is of no restored task.
func (r request) correctStat(name string) ([]byte, error) {
	parts := statPath.FindStringSubmatch(name)
	if parts == nil {
		return nil, unix.ESRCH
	}
	id, _ := strconv.Atoi(cmp.Or(parts[2], parts[1])) // 0 is in no table
	task, restored := r.table.Find(proc, id)
	text, err := os.ReadFile(name)
	if !restored || err != nil {
		return nil, unix.ESRCH
	}
	pid, own := r.h.findProcess(id), task.Thread
	if parts[2] == "" {
		own = r.table[pid].Process
	}
	children := r.table.SumChildren(proc, pid)
	const first, utime, starttime = 3, 14, 22 // the numbers of fields
	head := strings.LastIndexByte(string(text), ')') + 2
	fields := strings.Split(string(text[head:]), " ")
	for i, before := range []uint64{own.User, own.System, children.User, children.System} {
		now, _ := strconv.ParseUint(fields[utime-first+i], 10, 64) // the kernel has written it
		fields[utime-first+i] = strconv.FormatUint(now+before, 10)
	}
	fields[starttime-first] = strconv.FormatUint(task.Start, 10)
	return append(text[:head], strings.Join(fields, " ")...), nil
}

// openStat answers an open of the stat file of a restored task. arg is the argument with the name.
func (r request) openStat(dir, arg, flags int) bool {
	name, err := r.ReadPath(arg)
	if err != nil || path.Base(name) != "stat" || flags&(unix.O_ACCMODE|unix.O_DIRECTORY|unix.O_PATH) != 0 {
		return false
	}
	name = r.findStatFile(dir, name)
	text, err := r.correctStat(name)
	if err != nil || !r.Thread.HasRoom() {
		return false
	}
	return !r.Commit() || r.OpenInRange(intercept.Opening{
		First: firstStatFD, Last: lastStatFD, CloseOnExec: flags&unix.O_CLOEXEC != 0, Substitutes: true,
		Open: func() (int, error) { return makeCopy(name, text) },
		Free: func(c *intercept.Call) int { return c.Thread.FindFree(firstStatFD, lastStatFD) },
	})
}

// makeCopy returns a read-only descriptor of a memfd that stands for a stat file.
func makeCopy(name string, text []byte) (int, error) {
	fd, err := unix.MemfdCreate(copyName+name, unix.MFD_CLOEXEC)
	if err != nil {
		return -1, err
	}
	defer unix.Close(fd)
	if _, err := unix.Write(fd, text); err != nil {
		return -1, err
	}
	return unix.Open(procfs.OwnFD(fd), unix.O_RDONLY|unix.O_CLOEXEC, 0)
}

// renewStat fills a copy again that is read from its beginning.
func (r request) renewStat() bool {
	link := procfs.FDPath(r.Thread.ID, r.Int(0))
	name, isCopy := strings.CutPrefix(r.Thread.ReadLink(unix.AT_FDCWD, link), "/memfd:"+copyName)
	if !isCopy {
		return false
	}
	info, err := r.Thread.FDInfo(r.Thread.ID, r.Int(0))
	if err != nil || r.NR == unix.SYS_READ && info.Pos != 0 || r.NR == unix.SYS_PREAD64 && r.Args[3] != 0 {
		return false
	}
	text, err := r.correctStat(strings.TrimSuffix(name, " (deleted)"))
	if err == nil {
		err = os.WriteFile(link, text, 0)
	}
	if errors.Is(err, unix.ESRCH) { // as for the real file
		r.Return(0, unix.ESRCH)
	} else {
		r.Continue()
	}
	return true
}
