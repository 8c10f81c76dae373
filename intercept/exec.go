package intercept

import (
	"bytes"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/sigtrace"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// The arguments of execve(2) cannot be changed in the caller, whose memory may be its parent's. An Editor changes them in the
// new program, before its first instruction.
type (
	// Editor changes the arguments and the environment of new programs.
	Editor = sigtrace.Editor
	// Program is what a process executes.
	Program = sigtrace.Program
)

// Exec is a call of execve(2) or execveat(2).
type Exec struct {
	*Call
	Dir  int // the caller's descriptor to which the path is relative, or AT_FDCWD
	Path int // the argument with the path. Those with argv and envp follow
}

// ReachesEditor reports whether Continue is as good as ContinueToEditor for this caller.
func (c Exec) ReachesEditor() bool { return kernel.Traces(c.Thread.ID) }

// ContinueToEditor continues the call, and passes the new program to Config.Editor, unless a debugger
// has the caller. If the call fails, its process stays traced until another succeeds.
//
// Precondition: neither Commit nor EnsureProgress.
func (c Exec) ContinueToEditor() {
	if c.layer.tracer.TraceExec(c.calls, &c.Announced) {
		c.Continue()
	}
}

// ReadStrings reads the list of strings that an argument points to, as execve(2) takes it.
//
// Expected errors: EFAULT, E2BIG; those of a caller that cannot be inspected.
func (c Exec) ReadStrings(arg int) ([]string, error) {
	const pointerSize = 8
	if c.Args[arg] == 0 {
		return nil, nil
	}
	memory := pageCache{call: c.Call, pages: map[uint64][]byte{}}
	raw, err := memory.readUntilZero(c.Args[arg], pointerSize)
	if err != nil {
		return nil, err
	}
	pointers := make([]uint64, len(raw)/pointerSize)
	copy(kernel.Bytes(pointers), raw)
	list := make([]string, 0, len(pointers))
	for some := range slices.Chunk(pointers, mostPages) {
		if err := memory.fetch(some...); err != nil {
			return nil, err
		}
		for _, at := range some {
			text, err := memory.readUntilZero(at, 1)
			if err != nil {
				return nil, err
			}
			list = append(list, string(text))
		}
		clear(memory.pages)
	}
	return list, nil
}

const (
	mostPages     = 1024    // that one system call fetches
	mostExecBytes = 6 << 20 // of the lists of an execve(2). Source: fs/exec.c, bprm_stack_limits
)

// pageCache reads many small pieces of a caller's memory with few system calls.
type pageCache struct {
	call  *Call
	pages map[uint64][]byte // by address
	used  int               // bytes that have been returned
}

// fetch adds the pages of some addresses.
func (m *pageCache) fetch(addresses ...uint64) error {
	var into [][]byte
	var from []kernel.Range
	for _, at := range addresses {
		if at >= math.MaxInt64 {
			return unix.EFAULT
		}
		if at -= at % arch.PageSize; m.pages[at] == nil {
			m.pages[at] = make([]byte, arch.PageSize)
			into, from = append(into, m.pages[at]), append(from, kernel.Range{Start: at, End: at + arch.PageSize})
		}
	}
	if len(into) == 0 {
		return nil
	}
	c := m.call
	return c.Thread.AsInit(func() error { return c.sys.ReadMemV(c.Thread.ID, into, from) })
}

// readUntilZero returns the elements of an array, each of size bytes, before the first that is zero.
func (m *pageCache) readUntilZero(at uint64, size int) (data []byte, err error) {
	var zero [8]byte
	for end := 0; m.used+end < mostExecBytes; at += arch.PageSize - at%arch.PageSize {
		if err := m.fetch(at); err != nil {
			return nil, err
		}
		if part := m.pages[at-at%arch.PageSize][at%arch.PageSize:]; data == nil {
			data = part
		} else {
			data = append(data, part...) // a page has no spare capacity, so it stays as it is
		}
		for ; end+size <= len(data); end += size {
			if data[end] == 0 && bytes.Equal(data[end:end+size], zero[:size]) {
				m.used += end
				return data[:end], nil
			}
		}
	}
	return nil, unix.E2BIG
}
