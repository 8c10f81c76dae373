// Package procfs reads and parses the files of /proc (proc(5)). It never stops or changes a
// process; process/ptrace does that.
//
// Functions that take a pid use the caller's /proc. If the process is gone, their error matches
// os.ErrNotExist or ESRCH. The Parse functions serve callers that read another mount of /proc.
package procfs

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// Self and ThreadSelf stand for the caller in place of a pid. Unlike os.Getpid, they are also right
// in the /proc of an outer pid namespace.
const (
	Self = math.MinInt + iota
	ThreadSelf
)

// Path returns the path of a file in /proc/PID.
func Path(pid int, name string) string { return "/proc/" + dirName(pid) + "/" + name }

// FDPath returns the link to the file behind a descriptor of process pid.
func FDPath(pid, fd int) string { return Path(pid, "fd/"+strconv.Itoa(fd)) }

// OwnFD is FDPath for a descriptor of the caller.
func OwnFD(fd int) string { return FDPath(Self, fd) }

func dirName(pid int) string {
	switch pid {
	case Self:
		return "self"
	case ThreadSelf:
		return "thread-self"
	}
	return strconv.Itoa(pid)
}

func errorf(pid int, format string, args ...any) error {
	return fmt.Errorf("proc: pid %s: %w", dirName(pid), fmt.Errorf(format, args...))
}

// parsed reads and parses a file of /proc/PID.
func parsed[T any](pid int, name string, parse func([]byte) (T, error)) (v T, err error) {
	text, err := Read(pid, name)
	if err != nil {
		return v, err
	}
	if v, err = parse(text); err != nil {
		err = errorf(pid, "%s: %w", name, err)
	}
	return v, err
}

// Read reads a file of /proc/PID, a long one in large pieces: the kernel hands out
// whole lines of a seq_file, so big reads mean few calls and a steadier view.
func Read(pid int, name string) ([]byte, error) {
	b, err := readWhole(Path(pid, name))
	if err != nil {
		return nil, readError(pid, err)
	}
	return b, nil
}

// readError wraps an error of reading below /proc/PID. If the process is gone, it says so in place
// of naming a file.
func readError(pid int, err error) error {
	if errors.Is(err, os.ErrNotExist) {
		if _, gone := os.Stat(Path(pid, "")); errors.Is(gone, os.ErrNotExist) {
			err = noProcess{err}
		}
	}
	return errorf(pid, "%w", err)
}

// noProcess gives the error of a file in /proc the text of ESRCH.
type noProcess struct{ error }

func (noProcess) Error() string   { return unix.ESRCH.Error() }
func (e noProcess) Unwrap() error { return e.error }

// buffer holds the maps of an MPI process. Most files are far shorter, and a checkpoint reads thousands.
type buffer [128 << 10]byte

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// readWhole is os.ReadFile without the poller and the finalizer, which cost more than most reads of /proc.
func readWhole(path string) ([]byte, error) {
	fd, err := again(func() (int, error) { return unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0) })
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	defer func() { _ = unix.Close(fd) }() // read only
	scratch := buffers.Get().(*buffer)    //nolint:errcheck,forcetypeassert // as New returns
	defer buffers.Put(scratch)
	buf := scratch[:0]
	for {
		if len(buf) == cap(buf) {
			buf = slices.Grow(buf, cap(buf))
		}
		n, err := again(func() (int, error) { return unix.Read(fd, buf[len(buf):cap(buf)]) })
		if err != nil {
			return nil, &os.PathError{Op: "read", Path: path, Err: err}
		}
		if buf = buf[:len(buf)+n]; n == 0 {
			return bytes.Clone(buf), nil
		}
	}
}

func again(call func() (int, error)) (n int, err error) {
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		n, err = call()
	}
	return n, err
}

// unescape undoes the kernel's octal escapes of newlines and backslashes.
func unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+3 < len(s) {
			if n, err := strconv.ParseUint(s[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

// FDs lists the descriptors of process pid, ascending.
func FDs(pid int) ([]int, error) {
	return listNumbers(pid, "fd")
}

func listNumbers(pid int, dir string) ([]int, error) {
	all, err := Numbered(Path(pid, dir))
	if err != nil {
		return nil, readError(pid, err)
	}
	return all, nil
}

// Numbered lists the numeric names in a directory, ascending. Those of "/proc" are the processes.
func Numbered(dir string) ([]int, error) {
	names, err := readNames(dir)
	if names == nil && err != nil {
		return nil, err
	}
	out := make([]int, 0, len(names))
	for _, name := range names {
		if n, err := strconv.Atoi(name); err == nil {
			out = append(out, n)
		}
	}
	sort.Ints(out)
	return out, err
}

// readNames lists a directory, as cheaply as readWhole reads a file.
func readNames(dir string) (names []string, _ error) {
	fd, err := again(func() (int, error) { return unix.Open(dir, unix.O_RDONLY|unix.O_CLOEXEC, 0) })
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: dir, Err: err}
	}
	defer func() { _ = unix.Close(fd) }() // read only
	buf := buffers.Get().(*buffer)        //nolint:errcheck,forcetypeassert // as New returns
	defer buffers.Put(buf)
	for {
		n, err := again(func() (int, error) { return unix.Getdents(fd, buf[:]) })
		if err != nil {
			return names, &os.PathError{Op: "readdirent", Path: dir, Err: err}
		}
		if n == 0 {
			return names, nil
		}
		_, _, names = unix.ParseDirent(buf[:n], -1, names)
	}
}

// Environ returns the environment that process pid was started with, as "NAME=value".
func Environ(pid int) ([]string, error) {
	text, err := os.ReadFile(Path(pid, "environ"))
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == 0 }), err
}

// lines calls fn with "Key" and trimmed "value" of each "Key:\tvalue" line.
func lines(text []byte, fn func(key, value string) error) error {
	for line := range strings.Lines(string(text)) {
		line := strings.TrimSuffix(line, "\n")
		key, value, ok := strings.Cut(line, ":")
		if !ok {
			continue
		}
		if err := fn(key, strings.TrimSpace(value)); err != nil {
			return fmt.Errorf("line %q: %w", line, err)
		}
	}
	return nil
}

// number parses a field that the kernel always writes as a number.
func number(field string, base int) uint64 {
	n, _ := strconv.ParseUint(field, base, 64)
	return n
}
