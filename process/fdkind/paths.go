package fdkind

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/image"
	"github.com/lampause/lampause/internal/kernel/filesys"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/job"
)

// A restart opens files by their paths. Files that it would not find are reported at the checkpoint,
// while the program is still alive: a file on a mount that the program made, a message queue, a file
// that has lost this name but has another.

// Missing says why path does not lead to the file with status st in the tree
// root, "" when it does.
func Missing(root, path string, st *unix.Stat_t) string {
	if strings.HasPrefix(path, "/proc/") && !strings.HasSuffix(path, DeletedSuffix) {
		return "" // every pid namespace has its own
	}
	if image.ContainerOnly(path) {
		return "" // it was found in its container
	}
	at := root + path // not joined: the root of a process is a link, which "/" leads through
	var now unix.Stat_t
	if err := unix.Lstat(at, &now); err != nil {
		if strings.HasSuffix(path, DeletedSuffix) && st.Nlink > 0 && st.Mode&unix.S_IFMT != unix.S_IFDIR {
			return "a restart would not find it by this name, and its other hard link was not found: copy the file instead of linking it"
		}
		return "a restart would not find it by this name: " + err.Error()
	}
	if now.Dev == st.Dev && now.Ino == st.Ino {
		return ""
	}
	if filesys.KindAt(at) == filesys.Overlay { // a file's numbers may change when it is written
		return ""
	}
	if st.Mode == unix.S_IFREG|0o444 && now.Dev != st.Dev && now.Size == st.Size && now.Mtim == st.Mtim {
		return "" // a sandbox shows a copy in its place, as the next one will
	}
	return "a restart would find another file of this name"
}

// ownPath is Kind.Paths for what is opened by its path.
func ownPath(d *image.Description) []string {
	if d.File != nil && d.File.Deleted || d.Pipe != nil && d.Pipe.Deleted {
		return nil
	}
	return []string{d.Path}
}

// forbidden says why we could not open the file of o with the same access mode, "" if we could. A
// process with more rights may have opened it for the program, as sudo(8) does with its output.
func forbidden(o *Descriptor) string {
	need := [...]uint32{unix.R_OK, unix.W_OK, unix.R_OK | unix.W_OK, 0}[o.Info.Flags&unix.O_ACCMODE]
	if o.Info.Flags&unix.O_PATH != 0 || o.Stat.Mode&need == need || int(o.Stat.Uid) == os.Geteuid() {
		return ""
	}
	if err := unix.Faccessat2(unix.AT_FDCWD, o.Path(), need, unix.AT_EACCESS); errors.Is(err, unix.EACCES) {
		return "a restart would not be permitted to open it"
	}
	return ""
}

// checkDirs finds working directories that a restart could not enter.
func checkDirs(t *Inventory) error {
	for _, q := range t.Procs {
		link := procfs.Path(q.PID, "cwd")
		dir, err := os.Readlink(link)
		if err != nil {
			return err
		}
		var st unix.Stat_t
		if err := unix.Stat(link, &st); err != nil {
			return &os.PathError{Op: "stat", Path: link, Err: err}
		}
		if why := Missing(t.Tree(q.PID), t.Containers.Path(q.PID, dir), &st); why != "" && !isDeletedEntry(dir, &st) {
			t.refuseProcess(q, "working directory %s: %s", dir, why)
		}
	}
	return nil
}

// checkProcFiles finds open files in /proc that belong to outside processes: after a restart no process
// has that pid, except init.
func checkProcFiles(t *Inventory) error {
	var inner map[string]bool
	hasInit := false // the processes have a pid namespace of their own
	for _, o := range t.Files {
		rest, ok := strings.CutPrefix(o.Link, "/proc/")
		if !ok || o.Format() != unix.S_IFREG && o.Format() != unix.S_IFDIR {
			continue
		}
		pid, below, _ := strings.Cut(rest, "/")
		if _, err := strconv.Atoi(pid); err != nil {
			continue
		}
		if inner == nil {
			inner = map[string]bool{}
			for _, q := range t.Procs {
				st, err := procfs.ReadStatus(q.PID)
				if err != nil {
					return err
				}
				inner[strconv.Itoa(st.Inner())], hasInit = true, len(st.NSPid) > 1
			}
		}
		ofInit := hasInit && pid == "1" && !strings.Contains(below, "/") && o.Stat.Mode&0o006 == 0o004 // what every init shows to all
		if !inner[pid] && !ofInit {
			t.Refuse(o, "a file of a process that is not captured")
		}
	}
	return nil
}

// ErrReplaced means that a path leads to a different file than at the epoch, which we have no right
// to change.
var ErrReplaced = errors.New("it is another file than at the checkpoint, and stays as it is")

// OpenNoted opens a file of the tree root by the path that the checkpoint noted. That path had no
// symbolic link in it, so one that is there now was put there later and is not followed.
//
// Expected errors: those of openat2(2); ELOOP comes with image.ErrMismatch.
func OpenNoted(root, path string, flags int, mode uint32) (int, error) {
	fd, err := image.OpenPath(root, path, flags, mode)
	if errors.Is(err, unix.ELOOP) {
		err = fmt.Errorf("%w: a symbolic link stands in its path, which was not there at the checkpoint: %w", image.ErrMismatch, err)
	}
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

// OpenSame opens the very file that f describes on this machine, by its path in the tree root.
//
// Expected errors: ErrReplaced, those of OpenNoted.
func OpenSame(root string, f *image.FileState, flags int) (int, error) {
	return openChecked(root, f.Path, flags, func(fd int) error { return checkSame(fd, f) })
}

// open opens the file of d by its path. Devices and FIFOs have no other identity.
func (x *Restorer) open(d *image.Description, flags int) (int, error) {
	return openChecked(x.Root, d.Path, flags, func(fd int) error {
		switch f := d.File; {
		case f == nil:
		case x.Undone(d.Path): // it may have been created anew
			if x.NowIs == nil {
				break
			}
			if err := checkSame(fd, f); err != nil && !Recreated(d, procfs.OwnFD(fd)) {
				return err
			}
			return x.NowIs(d, procfs.OwnFD(fd))
		case x.NowIs != nil:
			return checkSame(fd, f)
		case f.Mode&unix.S_IFMT == unix.S_IFREG && flags&unix.O_ACCMODE != unix.O_RDONLY && x.Files != job.FilesSeek && x.Files != job.FilesVerify:
			return checkCopy(fd, f)
		}
		return nil
	})
}

// Recreated reports whether the file at path, which is not the one that d had, can be what a rollback of files has
// made in its place. Otherwise somebody has replaced an input, which must not be read at the old offset.
func Recreated(d *image.Description, path string) bool {
	f := d.File
	if f.Mode&unix.S_IFMT != unix.S_IFREG || d.Flags&unix.O_ACCMODE == unix.O_WRONLY || f.Written == 0 { // older images have no time
		return true
	}
	var st unix.Stat_t
	return unix.Stat(path, &st) == nil && (f.SameVersion(&st) || f.Size == 0 && st.Size == 0)
}

// find opens path as with O_PATH. A link is not followed.
func (x *Restorer) find(path string) (int, error) {
	return OpenNoted(x.Root, path, unix.O_PATH|unix.O_NOFOLLOW, 0)
}

func openChecked(root, path string, flags int, check func(fd int) error) (int, error) {
	fd, err := OpenNoted(root, path, flags|unix.O_NOCTTY, 0)
	if err != nil {
		return -1, err
	}
	if err := check(fd); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func checkSame(fd int, f *image.FileState) error {
	same, err := f.IsAt(procfs.OwnFD(fd))
	if err == nil && !same {
		return fmt.Errorf("%w: %w", image.ErrMismatch, ErrReplaced)
	}
	return err
}

// checkCopy refuses a file that is provably neither the one that the program had nor a copy of it: a
// restart must not change its length. On another device nothing can be proved.
func checkCopy(fd int, f *image.FileState) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Dev != f.Dev {
		return err
	}
	other := checkSame(fd, f)
	if !errors.Is(other, ErrReplaced) || f.Stamp == nil || !f.Stamp.Summed || st.Size < f.Size {
		return other
	}
	again, err := os.Open(procfs.OwnFD(fd))
	if err != nil {
		return fmt.Errorf("compare contents: %w", err)
	}
	defer again.Close() //nolint:errcheck // read only
	sum, err := image.SumFile(int(again.Fd()), f.Size, false)
	if err != nil || sum == f.Stamp.Sum {
		return err
	}
	return other
}

// WhereIs returns a path that leads to the file f, which descriptor num of process pid had: by that
// descriptor, or by the file's own path. The path is valid until done is called.
//
// Expected errors: those that IsGone knows, others of open(2).
func WhereIs(pid, num int, f *image.FileState) (at string, done func(), err error) {
	at = procfs.FDPath(pid, num)
	same, err := f.IsAt(at)
	if same || err != nil && !errors.Is(err, unix.ENOENT) {
		return at, func() {}, err
	}
	fd, err := OpenSame(procfs.Root(pid), f, unix.O_PATH)
	if err != nil {
		return "", nil, err
	}
	return procfs.OwnFD(fd), func() { _ = unix.Close(fd) }, nil // nothing is written through it
}

// IsGone reports whether an error of OpenSame says that the file is not there
// any more.
func IsGone(err error) bool {
	return errors.Is(err, ErrReplaced) || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}
