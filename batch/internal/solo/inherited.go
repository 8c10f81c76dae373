package solo

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/batch/internal/carry"
	"github.com/lampause/lampause/batch/internal/streams"
	"github.com/lampause/lampause/internal/kernel/procfs"
	"github.com/lampause/lampause/pause"
)

// inheritedExternals names the inherited descriptors for an image.
func inheritedExternals(a *carry.Around) (list []pause.External, err error) {
	for _, num := range a.Inherited.Numbers() {
		if !a.Inherited.IsExternal(num) {
			continue
		}
		f := a.Inherited[num]
		var st unix.Stat_t
		if err := unix.Fstat(int(f.Fd()), &st); err != nil {
			return nil, fmt.Errorf("descriptor %d: %w", num, err)
		}
		x := pause.External{Name: extraName(num), Dev: st.Dev, Ino: st.Ino, Inherited: true}
		if i := slices.Index(a.Stdio[:], f); i >= 0 {
			x.Name, x.Inherited = pause.StdioNames()[i], false
		} else if st.Mode&unix.S_IFMT != unix.S_IFIFO {
			x.FD = int(f.Fd())
		}
		list = append(list, x)
	}
	return list, nil
}

// extrasOf supplies the descriptors of this run to a restart.
func extrasOf(a *carry.Around) *Extras {
	e := &Extras{stdio: a.Stdio, words: map[string]string{}}
	for num, f := range a.Inherited {
		e.words[extraName(num)] = fmt.Sprint("&", f.Fd())
	}
	return e
}

// meantFor returns the inherited descriptors that `lam proc run` passes on: those that the arguments name, and
// files as after 3<in or 3>out. They become part of the image, which is wrong for the pipes, logs and locks
// that ancestors leave open.
func meantFor(argv []string) streams.Inherited {
	files, _ := streams.Inherit()
	for num, f := range files {
		named := slices.ContainsFunc(argv, func(arg string) bool { return strings.Contains(arg, fmt.Sprint("/fd/", num)) })
		if !named && !isRedirection(num, f) {
			delete(files, num)
		}
	}
	return files
}

func isRedirection(num int, f *os.File) bool {
	st, err1 := f.Stat()
	info, err2 := procfs.ReadFDInfo(os.Getpid(), num)
	return err1 == nil && err2 == nil && st.Mode().IsRegular() && len(info.Locks) == 0 && (st.Size() == 0 || info.Flags&unix.O_ACCMODE == unix.O_RDONLY)
}
