package intercept

import (
	"bytes"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/sigtrace"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/arch"
)

// Call is a system call whose thread waits for an answer.
type Call struct {
	kernel.Announced
	// Thread makes the call.
	Thread Thread
	// PassesFDs says that the kernel carries out TakeFD and GiveFD, so that neither has to stop the caller.
	PassesFDs bool

	layer   *Layer
	sys     *kernel.Sys
	calls   *listener      // that has announced it
	hold    *sigtrace.Hold // of the caller, if any; ID is void then
	guarded bool           // by EnsureProgress
}

// ErrInvalid means that a call is invalid, and that the kernel should report the error.
var ErrInvalid = errors.New("a wrong call")

// none is no descriptor.
const none = -1

// Int returns an argument that is an int for the kernel.
func (c *Call) Int(arg int) int { return int(int32(c.Args[arg])) }

// Watches reports whether the caller's filter watches a descriptor number.
func (c *Call) Watches(fd int) bool { return c.calls.numbers.watch(fd) }

// Read reads the caller's memory.
func (c *Call) Read(at uint64, into []byte) error {
	if at+uint64(len(into)) < at {
		return unix.EFAULT
	}
	return c.Thread.AsInit(func() error { return c.sys.ReadMem(c.Thread.ID, at, into) })
}

// ReadWords reads what an argument points to.
func (c *Call) ReadWords(arg int, into []uint64) error {
	return c.Read(c.Args[arg], kernel.Bytes(into))
}

// ReadPath reads the path, or other short string, that an argument points to.
//
// Expected errors: ErrInvalid; those of a caller that cannot be inspected.
func (c *Call) ReadPath(arg int) (string, error) {
	const usualPath = 256
	buf := c.Thread.worker.buf[:unix.PathMax]
	for at, got := c.Args[arg], 0; got < len(buf); {
		part := buf[got:min(len(buf), got+usualPath, got+int(arch.PageSize-at%arch.PageSize))] // the next page may not be there
		if err := c.Read(at, part); errors.Is(err, unix.EFAULT) {
			break
		} else if err != nil {
			return "", err
		}
		if end := bytes.IndexByte(part, 0); end >= 0 {
			return string(buf[:got+end]), nil
		}
		at, got = at+uint64(len(part)), got+len(part)
	}
	return "", ErrInvalid
}

// Write stores a result of the call in the caller's memory.
//
// Precondition: Commit.
// Expected errors: unix.EFAULT.
func (c *Call) Write(at uint64, data []byte) error {
	if len(data) > 0 && c.Thread.AsInit(func() error { return c.sys.WriteMem(c.Thread.ID, at, data) }) != nil {
		return unix.EFAULT
	}
	return nil
}

// Report passes on an error, which may be nil, unless the call was interrupted and will come again.
func (c *Call) Report(err error) {
	if err != nil && (c.GetsAnswer() || c.Waits()) {
		c.layer.cfg.Report(err)
	}
}
