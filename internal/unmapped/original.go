package unmapped

import (
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/procfs"
)

// OriginalGroup returns the group that thread tid means when it gives the group Overflow to a file: that of the
// original which it copies or replaces. name is what it has called the file, "" for a descriptor.
//
// The original is looked for among the thread's open files, as for cp and sed; then by its command line, as for
// directories and rsync; then beside the file, as for patch. It has the file's type and a group that is not
// mapped. If there is none, or several with different groups, known is false.
func OriginalGroup(tid, file int, name string) (gid uint32, known bool) {
	c := copied{tid: tid}
	var err error
	if c.path, err = os.Readlink(procfs.OwnFD(file)); err != nil || unix.Fstat(file, &c.st) != nil {
		return 0, false
	}
	groups := c.groupsOfOpen()
	if len(groups) == 0 && name != "" {
		groups = c.groupsOf(c.sources(name), true)
	}
	if len(groups) == 0 && c.is(unix.S_IFREG) && c.st.Gid != Overflow {
		groups = c.groupsOf([]string{procfs.Path(tid, "root") + strings.TrimSuffix(c.path, path.Ext(c.path))}, false)
	}
	if groups = slices.Compact(groups); len(groups) != 1 {
		return 0, false
	}
	return groups[0], true
}

// copied is a file that is to get the group of its original.
type copied struct {
	tid  int
	path string
	st   unix.Stat_t
}

func (c *copied) is(kind uint32) bool { return c.st.Mode&unix.S_IFMT == kind }

// groupsOf returns the groups of those files that can be the original.
func (c *copied) groupsOf(paths []string, sameSize bool) (groups []uint32) {
	flags := unix.O_PATH | unix.O_CLOEXEC
	if c.is(unix.S_IFLNK) {
		flags |= unix.O_NOFOLLOW
	}
	seen := map[[2]uint64]bool{{c.st.Dev, c.st.Ino}: true}
	for _, p := range paths {
		fd, err := unix.Open(p, flags, 0)
		if err != nil {
			continue
		}
		var st unix.Stat_t
		err = unix.Fstat(fd, &st)
		id, fits := [2]uint64{st.Dev, st.Ino}, !sameSize || !c.is(unix.S_IFREG) || st.Size == c.st.Size
		if err == nil && st.Gid == Overflow && c.is(st.Mode&unix.S_IFMT) && !seen[id] && fits {
			seen[id] = true
			_, gid := Owner(procfs.OwnFD(fd), 0, st.Gid)
			groups = append(groups, gid)
		}
		_ = unix.Close(fd)
	}
	return groups
}

// groupsOfOpen is groupsOf for the files that the thread reads: those as long as the file, or else those beside it.
func (c *copied) groupsOfOpen() []uint32 {
	if !c.is(unix.S_IFREG) {
		return nil
	}
	var all, beside []string
	fds, _ := procfs.FDs(c.tid) // it has ended
	for _, fd := range fds {
		if info, err := procfs.ReadFDInfo(c.tid, fd); err != nil || fd <= 2 || info.Flags&unix.O_ACCMODE != unix.O_RDONLY {
			continue
		}
		all = append(all, procfs.FDPath(c.tid, fd))
		if to, _ := os.Readlink(procfs.FDPath(c.tid, fd)); path.Dir(to) == path.Dir(c.path) {
			beside = append(beside, procfs.FDPath(c.tid, fd))
		}
	}
	if groups := c.groupsOf(all, true); len(groups) > 0 {
		return groups
	}
	return c.groupsOf(beside, false)
}

// sources returns the paths from which the thread's command line may copy to name.
func (c *copied) sources(name string) (paths []string) {
	line, _ := procfs.Read(c.tid, "cmdline") // it has ended
	args := strings.Split(strings.TrimSuffix(string(line), "\x00"), "\x00")[1:]
	root, dir, names := procfs.Path(c.tid, "root"), procfs.Path(c.tid, "cwd"), []string{name}
	if IsRsync(c.tid) { // its processes have moved to the destination and to the source
		env, _ := procfs.Environ(c.tid)
		if i := slices.IndexFunc(env, func(v string) bool { return strings.HasPrefix(v, "PWD=") }); i >= 0 {
			dir = root + env[i][len("PWD="):]
		}
		names = append(names, finalNames(name)...)
		for st, err := procfs.ReadStatus(c.tid); err == nil && IsRsync(st.PPid); st, err = procfs.ReadStatus(st.PPid) {
			for _, name := range names {
				paths = append(paths, procfs.Path(st.PPid, "cwd/"+name))
			}
		}
	}
	for _, name := range names {
		for _, source := range sourcesIn(args, name) {
			if path.IsAbs(source) {
				paths = append(paths, root+source)
			} else {
				paths = append(paths, dir+"/"+source)
			}
		}
	}
	return paths
}

// IsRsync reports whether a thread belongs to rsync(1).
func IsRsync(tid int) bool {
	name, _ := procfs.Read(tid, "comm")
	return tid > 0 && string(name) == "rsync\n"
}

// finalNames returns what a file may be called in the end that rsync receives as .NAME.XXXXXX.
func finalNames(name string) []string {
	dir, base := path.Split(name)
	suffix := path.Ext(base)
	if len(suffix) != len(".XXXXXX") || !strings.HasPrefix(base, ".") || base == suffix {
		return nil
	}
	hidden := strings.TrimSuffix(base, suffix)
	return []string{dir + hidden[1:], dir + hidden}
}

// sourcesIn returns what arguments like those of cp(1) may copy to name. That begins with the destination, or is
// relative to it.
func sourcesIn(args []string, name string) (sources []string) {
	var operands []string
	into := ""
	for i, arg := range args {
		value, isTarget := strings.CutPrefix(arg, "--target-directory=")
		switch {
		case isTarget, i > 0 && (args[i-1] == "-t" || args[i-1] == "--target-directory"):
			into = value
		case arg != "" && !strings.HasPrefix(arg, "-"):
			operands = append(operands, arg)
		}
	}
	if into == "" && len(operands) > 0 {
		operands, into = operands[:len(operands)-1], operands[len(operands)-1]
	}
	name, into = path.Clean(name), path.Clean(into)
	rests := []string{name}
	if rest, ok := strings.CutPrefix(name+"/", into+"/"); ok || name == path.Base(into) {
		rests = append(rests, path.Clean("./"+strings.TrimPrefix(rest, name)))
	}
	for i, from := range operands {
		for _, rest := range rests {
			if below, ok := strings.CutPrefix(rest+"/", path.Base(from)+"/"); ok { // into/from
				sources = append(sources, join(from, below))
			}
			whole, given := "/"+rest+"/", path.Clean("/"+from)+"/"
			if strings.HasPrefix(whole, given) || strings.HasPrefix(given, whole) { // cp --parents, rsync -R
				sources = append(sources, from[:len(from)-len(strings.TrimLeft(from, "/"))]+rest)
			}
			if len(operands) == 1 || strings.HasSuffix(from, "/") || path.Base(from) == "." || i == len(operands)-1 && rest == "." { // from becomes into
				sources = append(sources, join(from, rest))
			}
		}
	}
	return slices.Compact(sources)
}

// join is path.Join, but leaves .. in dir to the kernel.
func join(dir, rest string) string {
	if rest = path.Clean("./" + rest); rest == "." {
		return dir
	}
	return strings.TrimSuffix(dir, "/") + "/" + rest
}
