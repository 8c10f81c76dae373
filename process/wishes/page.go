package wishes

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// Layout of the page, as in include/lampause.h. Numbers are little-endian 32-bit words unless
// stated otherwise. The program writes all fields except order and closed; in these two it only
// ends what lampause began.
const (
	atMagic    = 0 // 8 bytes
	atVersion  = 8
	atPID      = 12 // as the process sees itself
	atFD       = 16 // descriptor of the page in the process
	atInside   = 20 // threads in critical sections
	atAttended = 24 // 1: there are callbacks
	atDone     = 28 // the last order that was carried out
	atStatus   = 32 // signed: the result of the callback that failed
	atName     = 64 // 64 bytes: the callback that runs, or failed
	atOrder    = 128
	atClosed   = 132 // 1: no section is entered
	headSize   = 136

	atRanges   = 4096 // start and end of each, 64 bits; start 0: none; bit 0 of start: rebuilt
	ranges     = 768
	pageSize   = 16384
	nameSize   = 64
	version    = 1
	magic      = "lampause"
	mappedPath = "/memfd:" + PageName
	seals      = unix.F_SEAL_SEAL | unix.F_SEAL_SHRINK | unix.F_SEAL_GROW
)

// PageName is the name of the memfd of a program that takes part.
const PageName = "lampause"

// page is the shared page of one process.
type page struct {
	pid   int // in our pid namespace
	file  *os.File
	mem   *kernel.Shared
	order uint32 // the last one that we gave
}

// isPage reports whether m may be a mapping of a page.
func isPage(m *procfs.Map) bool {
	return m.Path == mappedPath && m.Shared && m.Offset == 0 && m.Len() == pageSize
}

// valid reports whether head is the head of a page, and belongs to the process whose pid in its
// own namespace is inner.
func valid(head []byte, inner int) bool {
	return bytes.HasPrefix(head, []byte(magic)) && word(head, atVersion) == version && word(head, atPID) == uint32(inner) //nolint:gosec // a pid
}

// pagesOf opens the pages of process pid. Most processes have none; there are several when parts
// of the program were built with their own headers. closed lists the pages that cannot be reached.
func pagesOf(pid int) (out []*page, closed []Objection, err error) {
	maps, err := procfs.Maps(pid)
	if err != nil {
		return nil, nil, err
	}
	head := make([]byte, headSize)
	defer func() {
		if err != nil {
			for _, p := range out {
				err = errors.Join(err, p.close())
			}
			out = nil
		}
	}()
	for i := range maps {
		if !isPage(&maps[i]) {
			continue
		}
		p, err := open(pid, &maps[i], head)
		var r *Refusal
		switch there, lerr := still(pid, &maps[i], err); {
		case lerr != nil:
			return out, nil, errors.Join(err, lerr)
		case !there: // e.g. after execve(2), which discards the page
		case errors.As(err, &r):
			closed = append(closed, r.Objections...)
		case err != nil:
			return out, nil, err
		case p != nil:
			out = append(out, p)
		}
	}
	return out, closed, nil
}

// still reports whether the process still has mapping m, after an operation on it failed with err.
// The kernel removes a process' memory before its descriptors.
func still(pid int, m *procfs.Map, err error) (bool, error) {
	if err == nil {
		return true, nil
	}
	maps, err := procfs.Maps(pid)
	return slices.ContainsFunc(maps, func(now procfs.Map) bool {
		return isPage(&now) && now.Start == m.Start && now.Ino == m.Ino
	}), err
}

// open returns the page that is mapped at m, or nil if it is the parent's or not ready yet. head
// is a buffer for its head.
func open(pid int, m *procfs.Map, head []byte) (*page, error) {
	st, err := procfs.ReadStatus(pid)
	if err == nil {
		err = kernel.New(nil).ReadMem(pid, m.Start, head)
	}
	if err != nil || !valid(head, st.Inner()) {
		return nil, err
	}
	return reach(pid, m.Ino)
}

// reach maps the page with that inode number through the descriptor that the process has
// of it.
func reach(pid int, ino uint64) (*page, error) {
	fds, err := procfs.FDs(pid)
	if err != nil {
		return nil, err
	}
	for _, fd := range fds {
		path := procfs.FDPath(pid, fd)
		if link, err := os.Readlink(path); err != nil || !strings.HasPrefix(link, mappedPath) {
			continue
		}
		// Open a new description, so that the program does not share our lock.
		f, err := os.OpenFile(path, os.O_RDWR|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		var st unix.Stat_t
		err = unix.Fstat(int(f.Fd()), &st)
		if err == nil && st.Ino != ino {
			err = f.Close()
			if err == nil {
				continue
			}
		}
		p := &page{pid: pid, file: f}
		if err == nil {
			err = p.attach(st.Size)
		}
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		return p, nil
	}
	return nil, &Refusal{[]Objection{{PID: pid, Program: nameOf(pid), Why: "has closed the descriptor by which lampause reaches its callbacks"}}}
}

// attach maps the memory, whose size can no longer change.
func (p *page) attach(size int64) (err error) {
	has, err := unix.FcntlInt(p.file.Fd(), unix.F_GET_SEALS, 0)
	if err != nil || has&seals != seals || size != pageSize {
		return &Refusal{[]Objection{{PID: p.pid, Program: nameOf(p.pid), Why: "has a damaged page of lampause.h"}}}
	}
	p.mem, err = kernel.MapShared(int(p.file.Fd()), pageSize)
	return err
}

// close also releases the lock.
func (p *page) close() error { return errors.Join(p.mem.Close(), p.file.Close()) }

// callback returns the name of the callback that is running, or failed.
func (p *page) callback() string { return printable(p.mem.Copy(atName, nameSize)) }

// nameOf is the name of a process, "" when it is gone.
func nameOf(pid int) string {
	b, _ := os.ReadFile(procfs.Path(pid, "comm")) //nolint:errcheck // for people only
	return printable(bytes.TrimSpace(b))
}

// printable returns a program's text up to its first zero byte, made fit for messages.
func printable(b []byte) string {
	b, _, _ = bytes.Cut(b, []byte{0})
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r == '�' {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(string(b), "?"))
}

func word(b []byte, at int) uint32 { return binary.LittleEndian.Uint32(b[at:]) }
