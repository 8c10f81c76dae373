package image

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/job"
)

const (
	dirMode  = 0o700
	fileMode = 0o600

	// maxFiles bounds the files of one pod directory.
	maxFiles = 1 << 17
)

// stepper is asked before every change of the disk, named by operation; tests
// make the n-th one fail.
type stepper func(op string) error

func (s stepper) before(op string) error {
	if s == nil {
		return nil
	}
	return s(op)
}

// openBeneath opens path beneath dir without following symbolic links. A path opened read-only must be a file
// or a directory: the owner of a job could put a FIFO there, on which root's daemon would block for ever.
func openBeneath(dir *os.File, path string, flags int, mode uint32) (*os.File, error) {
	reads := flags&unix.O_ACCMODE == unix.O_RDONLY
	if reads {
		flags |= unix.O_NONBLOCK
	}
	fd, err := openFrom(int(dir.Fd()), path, flags, mode)
	if err == nil && reads {
		if err = plain(fd); err != nil {
			_ = unix.Close(fd)
		}
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: filepath.Join(dir.Name(), path), Err: err}
	}
	return os.NewFile(uintptr(fd), filepath.Join(dir.Name(), path)), nil
}

// plain refuses what is neither a file nor a directory, and makes reads blocking again.
func plain(fd int) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if kind := st.Mode & unix.S_IFMT; kind != unix.S_IFREG && kind != unix.S_IFDIR {
		return unix.EINVAL
	}
	return unix.SetNonblock(fd, false)
}

// openFrom is openBeneath for descriptors, and for any kind of file. Source: openat2(2).
func openFrom(dir int, path string, flags int, mode uint32) (int, error) {
	how := unix.OpenHow{
		Flags:   uint64(flags | unix.O_CLOEXEC), //nolint:gosec // flags are not negative
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_MAGICLINKS,
	}
	if flags&unix.O_CREAT != 0 || flags&unix.O_TMPFILE == unix.O_TMPFILE {
		how.Mode = uint64(mode)
	}
	for {
		fd, err := unix.Openat2(dir, path, &how)
		again := err == unix.EINTR || err == unix.EAGAIN && flags&unix.O_NONBLOCK == 0 // else it is a lease
		if !again {
			return fd, err
		}
	}
}

// openDirBeneath opens a directory beneath dir.
func openDirBeneath(dir *os.File, path string) (*os.File, error) {
	return openBeneath(dir, path, unix.O_RDONLY|unix.O_DIRECTORY, 0)
}

// mkdirBeneath makes directory name in dir, unless it is there, with dir's
// owner, and returns it open.
func mkdirBeneath(dir *os.File, name string, step stepper) (*os.File, error) {
	if err := step.before("mkdir " + name); err != nil {
		return nil, err
	}
	err := unix.Mkdirat(int(dir.Fd()), name, dirMode)
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, &fs.PathError{Op: "mkdir", Path: filepath.Join(dir.Name(), name), Err: err}
	}
	d, openErr := openDirBeneath(dir, name)
	if openErr != nil || err != nil {
		return d, openErr
	}
	if err := errors.Join(giveToOwner(dir, d), syncDir(dir, step)); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// giveToOwner makes f belong to the owner of dir, where the caller is another
// user (a root daemon that stores a user's images).
func giveToOwner(dir, f *os.File) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(dir.Fd()), &st); err != nil {
		return &fs.PathError{Op: "stat", Path: dir.Name(), Err: err}
	}
	if int(st.Uid) == os.Geteuid() {
		return nil
	}
	return f.Chown(int(st.Uid), int(st.Gid))
}

// belongsTo returns the mode of name in dir, which must belong to user uid or to root.
func belongsTo(dir *os.File, name string, uid int) (mode uint32, err error) {
	path := filepath.Join(dir.Name(), name)
	var st unix.Stat_t
	if err := unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return 0, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	if int(st.Uid) != uid && st.Uid != 0 {
		return 0, fmt.Errorf("%w: %s belongs to uid %d, not to %d", ErrMismatch, path, st.Uid, uid)
	}
	return st.Mode, nil
}

// createBeneath makes the new file name in dir, 0600.
func createBeneath(dir *os.File, name string, step stepper) (*os.File, error) {
	if err := step.before("create " + name); err != nil {
		return nil, err
	}
	f, err := openBeneath(dir, name, unix.O_RDWR|unix.O_CREAT|unix.O_EXCL, fileMode)
	if err != nil {
		return nil, err
	}
	if err := giveToOwner(dir, f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func syncDir(d *os.File, step stepper) error {
	return syncFile(d, "directory "+filepath.Base(d.Name()), step)
}

func syncFile(f *os.File, name string, step stepper) error {
	if err := step.before("sync " + name); err != nil {
		return err
	}
	return f.Sync()
}

// replaceFile writes name in dir anew: temporary name, sync, rename, sync.
func replaceFile(dir *os.File, name string, data []byte, step stepper) error {
	tmp := "." + name + ".tmp"
	if err := unlinkBeneath(dir, tmp, 0); err != nil {
		return err
	}
	f, err := createBeneath(dir, tmp, step)
	if err != nil {
		return err
	}
	if err = step.before("write " + name); err == nil {
		_, err = f.Write(data)
	}
	if err == nil {
		err = syncFile(f, name, step)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return renameBeneath(dir, tmp, name, step)
}

// renameBeneath renames within dir and syncs dir.
func renameBeneath(dir *os.File, from, to string, step stepper) error {
	if err := renameUnsynced(dir, from, to, step); err != nil {
		return err
	}
	return syncDir(dir, step)
}

func renameUnsynced(dir *os.File, from, to string, step stepper) error {
	if err := step.before("rename " + to); err != nil {
		return err
	}
	fd := int(dir.Fd())
	if err := unix.Renameat(fd, from, fd, to); err != nil {
		return &os.LinkError{Op: "rename", Old: filepath.Join(dir.Name(), from), New: to, Err: err}
	}
	return nil
}

// publish gives the directory of an image its name, durably. After an error there is
// no such name: what may be gone after a crash must not be taken for an image.
func publish(dir *os.File, from, to string, step stepper) error {
	if err := renameUnsynced(dir, from, to, step); err != nil {
		return err
	}
	err := syncDir(dir, step)
	if err != nil {
		err = errors.Join(err, renameUnsynced(dir, to, from, nil))
	}
	return err
}

// unlinkBeneath removes name from dir. A missing one is no error.
func unlinkBeneath(dir *os.File, name string, flags int) error {
	err := unix.Unlinkat(int(dir.Fd()), name, flags)
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return &fs.PathError{Op: "remove", Path: filepath.Join(dir.Name(), name), Err: err}
	}
	return nil
}

// removeTree removes directory name of dir and the plain files in it, down to depth
// levels of directories. A missing one is no error.
func removeTree(dir *os.File, name string, depth int, step stepper) error {
	d, err := openDirBeneath(dir, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer d.Close()
	entries, err := d.ReadDir(-1)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := step.before("remove " + e.Name()); err != nil {
			return err
		}
		if e.IsDir() && depth > 0 {
			err = removeTree(d, e.Name(), depth-1, step)
		} else {
			err = unlinkBeneath(d, e.Name(), 0)
		}
		if err != nil {
			return err
		}
	}
	if err := step.before("rmdir " + name); err != nil {
		return err
	}
	return unlinkBeneath(dir, name, unix.AT_REMOVEDIR)
}

// removeAtomically is removeTree after a rename to gone, so that name never leads to half a tree.
func removeAtomically(dir *os.File, name, gone string, depth int, step stepper) error {
	if err := removeTree(dir, gone, depth, step); err != nil {
		return err
	}
	if err := renameBeneath(dir, name, gone, step); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return removeTree(dir, gone, depth, step)
}

// podName returns the name of a pod's directory.
func podName(pod int) string { return "pod" + strconv.Itoa(pod) }

// parsePart parses the name of a page file; ok is false for any name that this
// package does not make.
func parsePart(name string) (kind uint32, id uint64, epoch job.Epoch, ok bool) {
	body, found := strings.CutSuffix(name, ".pages")
	if !found || len(body) < 2 {
		return 0, 0, 0, false
	}
	switch body[0] {
	case 'p':
		kind = kindProcess
	case 'o':
		kind = kindObject
	case 's':
		kind = kindScratch
	case 'u':
		kind = kindInputs
	case 'x':
		id, ok = parseNumber(body[1:], 64)
		return kindHelper, id, 0, ok
	default:
		return 0, 0, 0, false
	}
	first, second, found := strings.Cut(body[1:], "-")
	id, ok1 := parseNumber(first, 31)
	e, ok2 := parseNumber(second, 64)
	return kind, id, job.Epoch(e), found && ok1 && ok2
}

// parseNumber parses a positive decimal without leading zeroes.
func parseNumber(s string, bits int) (uint64, bool) {
	n, err := strconv.ParseUint(s, 10, bits)
	return n, err == nil && n > 0 && s[0] != '0'
}

// listDigest returns the digest of a set of files: SHA-256 over their sorted
// lines "NAME SIZE SHA256\n", with " blake3:BLAKE3" before the newline for a file that has one.
func listDigest(files map[string]job.File) string {
	h := sha256.New()
	for _, n := range slices.Sorted(maps.Keys(files)) {
		digest := files[n].SHA256
		if files[n].BLAKE3 != "" {
			digest += " blake3:" + files[n].BLAKE3
		}
		fmt.Fprintf(h, "%s %d %s\n", n, files[n].Size, digest)
	}
	return hex.EncodeToString(h.Sum(nil))
}
