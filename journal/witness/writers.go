package witness

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/journal"
	"github.com/lampause/lampause/process/ptrace"
)

// Writers converts descriptors for a journal. The processes' /proc is at procDir.
func Writers(procDir string, list []Writer) []journal.Writer {
	shared := sync.OnceValues(func() (map[inode]bool, error) { return sharedFiles(procDir) })
	out := make([]journal.Writer, len(list))
	for i, w := range list {
		file := w.File(procDir)
		out[i] = journal.Writer{File: file, Append: w.Append, Update: w.Update, Leased: w.Leased, Announced: intercept.AlwaysWatched(w.Lowest) && intercept.AlwaysWatched(w.Highest)}
		out[i].Map, out[i].Imaged, out[i].Copy = w.Map, w.Imaged, w.Update
		out[i].Mapped = func() bool {
			var st unix.Stat_t
			inodes, err := shared()
			return err != nil || unix.Stat(file, &st) != nil || inodes[inode{st.Dev, st.Ino}] || inodes[inode{0, st.Ino}]
		}
	}
	return out
}

// programs lists the processes but init.
func programs(procDir string) (pids []int, err error) {
	pids, err = procfs.Numbered(procDir)
	return slices.DeleteFunc(pids, func(pid int) bool { return pid == 1 }), err
}

// heldDirs lists the directories that processes work in or have open.
func heldDirs(procDir string) (dirs []string) {
	pids, _ := programs(procDir)
	for _, pid := range pids {
		links, _ := filepath.Glob(fmt.Sprintf("%s/%d/fd/*", procDir, pid))
		for _, link := range append(links, fmt.Sprintf("%s/%d/cwd", procDir, pid)) {
			var st unix.Statx_t // no file server is asked: that of another directory may be away
			if unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st) != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
				continue
			}
			if dir, err := os.Readlink(link); err == nil {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}

type inode struct{ dev, number uint64 }

// sharedFiles returns what processes have in shared memory. Files of a disk have device 0: on some
// file systems maps shows a different device than stat(2).
func sharedFiles(procDir string) (map[inode]bool, error) {
	pids, err := programs(procDir)
	if err != nil {
		return nil, err
	}
	inodes := map[inode]bool{}
	for _, pid := range pids {
		text, err := os.ReadFile(fmt.Sprintf("%s/%d/maps", procDir, pid))
		if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESRCH) {
			continue
		}
		if err != nil {
			return nil, err
		}
		all, err := procfs.ParseMaps(text)
		if err != nil {
			return nil, err
		}
		for _, m := range all {
			if !m.Gone && !strings.HasPrefix(m.Path, "/dev/") {
				m.Dev = 0
			}
			if m.Shared {
				inodes[inode{m.Dev, m.Ino}] = true
			}
		}
	}
	return inodes, nil
}

// Unseen lists the descriptors through which processes can change files in place unannounced, for
// journal.Journal.Suspect. Their /proc is at procDir. What cannot be looked at is left out.
func Unseen(procDir string) []journal.Writer {
	return writing(procDir, func(fd int) bool { return !intercept.AlwaysWatched(fd) })
}

// writing lists the descriptors that are open for writing, among some numbers.
func writing(procDir string, among func(fd int) bool) []journal.Writer {
	all, _ := descriptors(procDir, among) //nolint:errcheck // left out
	return asWriters(all)
}

// allWriters lists the descriptors that the job's processes have open for writing.
func allWriters() []journal.Writer { return writing("/proc", anyNumber) }

// descriptor is one that a process has open for writing.
type descriptor struct {
	pid, fd int
	path    string // in /proc
	file    inode
	appends bool
	leased  bool
}

func asWriters(all []descriptor) (out []journal.Writer) {
	for _, d := range all {
		out = append(out, journal.Writer{File: d.path, Append: d.appends, Leased: d.leased})
	}
	return out
}

// descriptors lists those of files, among some numbers. After an error, some may be missing.
func descriptors(procDir string, among func(fd int) bool) (out []descriptor, failed error) {
	pids, failed := programs(procDir)
	fails := func(err error) bool {
		if err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.ESRCH) {
			failed = err
		}
		return err != nil
	}
	for _, pid := range pids {
		dir := fmt.Sprintf("%s/%d/fd", procDir, pid)
		fds, err := procfs.Numbered(dir)
		if err != nil && !ptrace.Ended(pid) { // whose table belongs to root
			fails(err)
		}
		for _, fd := range slices.DeleteFunc(fds, func(fd int) bool { return !among(fd) }) {
			d := descriptor{pid: pid, fd: fd, path: dir + "/" + strconv.Itoa(fd)}
			if to, err := os.Readlink(d.path); fails(err) || !strings.HasPrefix(to, "/") {
				continue
			}
			text, err := os.ReadFile(dir + "info/" + strconv.Itoa(fd))
			if info, bad := procfs.ParseFDInfo(text); !fails(cmp.Or(err, bad)) && info.Flags&unix.O_ACCMODE != unix.O_RDONLY {
				d.file, _ = identify(d.path)
				d.appends, d.leased = info.Flags&unix.O_APPEND != 0, bytes.Contains(text, []byte(" LEASE "))
				out = append(out, d)
			}
		}
	}
	return out, failed
}

// identify returns a file's identity and size, or zeros. It asks no file server.
func identify(path string) (inode, int64) { return identifyAt(unix.AT_FDCWD, path) }

func identifyAt(dir int, path string) (inode, int64) {
	var st unix.Statx_t
	if unix.Statx(dir, path, unix.AT_STATX_DONT_SYNC, unix.STATX_INO|unix.STATX_SIZE, &st) != nil {
		return inode{}, 0
	}
	return inode{unix.Mkdev(st.Dev_major, st.Dev_minor), st.Ino}, int64(st.Size) //nolint:gosec // a size
}
