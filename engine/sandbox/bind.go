package sandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Bind shows the directory Source, unless that is empty, at the path Target, too. The target need not exist,
// nor must the user be able to create it.
type Bind struct{ Source, Target string }

// mount makes the mount from source, which is the open Source.
func (b Bind) mount(source *os.File) error {
	if os.MkdirAll(b.Target, 0o700) != nil {
		if err := makeMountPoint(b.Target, b.Source); err != nil {
			return fmt.Errorf("make %s: %w", b.Target, err)
		}
	}
	return bind(fmt.Sprintf("/proc/self/fd/%d", source.Fd()), b.Target)
}

func bind(source, target string) error {
	if err := unix.Mount(source, target, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("mount %s: %w", target, err)
	}
	return nil
}

// makeMountPoint creates target below a directory that we cannot write to. It covers that directory with a
// read-only tmpfs, which has the same entries and the new one.
func makeMountPoint(target, source string) error {
	parent := filepath.Dir(target)
	for parent != "/" && unix.Access(parent, unix.F_OK) != nil {
		parent = filepath.Dir(parent)
	}
	if parent == "/" { // a mount on top of the root directory is not seen
		return errors.New("this node has none of the directories above it")
	}
	covered, err := unix.Open(parent, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(covered)
	names, err := entries(parent, source)
	if err != nil {
		return err
	}
	const flags = unix.MS_NOSUID | unix.MS_NODEV
	if err := unix.Mount("lam", parent, "tmpfs", flags, "mode=755"); err != nil {
		return fmt.Errorf("cover %s: %w", parent, err)
	}
	for _, name := range names {
		err := mirror("/proc/self/fd/"+strconv.Itoa(covered)+"/"+name, filepath.Join(parent, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) { // else it was out of reach before
			return err
		}
	}
	if err := os.MkdirAll(target, 0o755); err != nil {
		return err
	}
	return unix.Mount("", parent, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|flags, "")
}

// entries lists a directory. Of one that must not be listed, it returns the user's name and the entries that
// the path source, the environment and the working directory mention.
func entries(dir, source string) (names []string, err error) {
	f, err := os.Open(dir)
	if err == nil {
		defer f.Close()
		return f.Readdirnames(0)
	}
	if !errors.Is(err, fs.ErrPermission) {
		return nil, err
	}
	wd, _ := unix.Getwd() // a deleted one needs no entry
	for _, text := range append(os.Environ(), source, wd, filepath.Join(dir, os.Getenv("USER"))) {
		for _, rest := range strings.Split(text, dir+"/")[1:] {
			if name := rest[:strings.IndexAny(rest+"/", "/:")]; strings.Trim(name, ".") != "" {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// mirror makes the entry at source appear at target.
func mirror(source, target string) error {
	st, err := os.Lstat(source)
	switch {
	case err != nil:
	case st.Mode()&fs.ModeSymlink != 0:
		link, err := os.Readlink(source)
		if err != nil {
			return err
		}
		return os.Symlink(link, target)
	case st.IsDir():
		err = os.Mkdir(target, 0o700)
	default:
		err = os.WriteFile(target, nil, 0o600)
	}
	if err != nil {
		return err
	}
	return bind(source, target)
}
