package witness

import (
	"encoding/binary"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel/arch"
	"github.com/lampause/lampause/journal"
)

// arg returns an argument that is an int for the kernel.
func (r *request) arg(n int) int { return int(int32(r.Args[n])) } //nolint:gosec // as the kernel does

func (r *request) rename(at []journal.At) (int, error) {
	flags := uint(0)
	if r.NR == unix.SYS_RENAMEAT2 {
		flags = uint(r.Args[4])
	}
	return none, r.files.Rename(at[0], at[1], flags)
}

func (r *request) unlink(at []journal.At) (int, error) {
	flags := 0
	switch r.NR {
	case arch.SysRmdir:
		flags = unix.AT_REMOVEDIR
	case unix.SYS_UNLINKAT:
		flags = r.arg(2)
	}
	return none, r.files.Unlink(at[0], flags)
}

func (r *request) link(to []journal.At) (int, error) {
	if r.NR == arch.SysLink {
		from := r.at(here, 0)
		if r.err != nil {
			return none, errHarmless
		}
		return none, r.files.Link(from, to[0], 0)
	}
	flags := r.arg(4)
	if flags&unix.AT_EMPTY_PATH != 0 && r.text(1) == "" {
		return none, errNote // allowed only for the file's opener: the kernel checks that
	}
	flags &^= unix.AT_EMPTY_PATH
	from := r.at(0, 1)
	if r.err != nil {
		return none, errHarmless
	}
	if flags&unix.AT_SYMLINK_FOLLOW != 0 { // the usual way to name a file that was made without one
		if e, err := r.follow(from); err == nil && e.special() {
			fd := r.descriptor(e)
			if fd == none {
				return none, errHarmless
			}
			if r.contained() && mountOf(fd) == r.mount {
				return none, errNote // for init the two are on different mounts
			}
			from, flags = journal.At{Dir: fd}, unix.AT_EMPTY_PATH
		}
	}
	return none, r.files.Link(from, to[0], flags)
}

func (r *request) symlink(at []journal.At) (int, error) {
	to := r.text(0)
	if r.err != nil || to == "" {
		return none, errHarmless // the kernel reports the error
	}
	return none, r.orOutside(at[0], r.files.Symlink(to, at[0]), func(name string) error {
		return r.files.MakeOutside(name, func() error { return unix.Symlinkat(to, at[0].Dir, at[0].Name) })
	})
}

// last returns the index of the argument after the name: calls with a directory have one more before it.
func (r *request) last() int {
	switch r.NR {
	case unix.SYS_MKDIRAT, unix.SYS_MKNODAT, unix.SYS_FCHMODAT, unix.SYS_FCHMODAT2, unix.SYS_FCHOWNAT, arch.SysFutimesat, unix.SYS_UTIMENSAT:
		return 2
	}
	return 1
}

func (r *request) mkdir(at []journal.At) (int, error) {
	if err := r.takeUmask(); err != nil {
		return none, err
	}
	mode := uint32(r.Args[r.last()]) //nolint:gosec // as the kernel takes it
	return none, r.orOutside(at[0], r.files.Mkdir(at[0], mode), func(name string) error { return r.files.MkdirOutside(at[0], name, mode) })
}

func (r *request) mknod(at []journal.At) (int, error) {
	if err := r.takeUmask(); err != nil {
		return none, err
	}
	mode, dev := uint32(r.Args[r.last()]), r.arg(r.last()+1) //nolint:gosec // as the kernel takes it
	return none, r.orOutside(at[0], r.files.Mknod(at[0], mode, dev), func(name string) error {
		return r.files.MakeOutside(name, func() error { return unix.Mknodat(at[0].Dir, at[0].Name, mode, dev) })
	})
}

// bind notes the name that a unix socket makes. Source: unix(7).
func (r *request) bind([]journal.At) (int, error) {
	var addr [110]byte
	n := min(r.arg(2), len(addr))
	if n < 3 || r.read(r.Args[1], addr[:n]) != nil || binary.NativeEndian.Uint16(addr[:]) != unix.AF_UNIX || addr[2] == 0 {
		return none, errHarmless
	}
	name, _, _ := strings.Cut(string(addr[2:n]), "\x00")
	r.names = append(r.names, r.place(here, name))
	return none, errNote
}
