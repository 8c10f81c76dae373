package intercept

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lampause/lampause/intercept/sigtrace"
	"github.com/lampause/lampause/internal/kernel"
	"github.com/lampause/lampause/internal/kernel/procfs"
)

// ptraceBackend stands in for the listeners where kernel.InterceptsByPtrace, or where another program has one.
// Init cannot trace its own threads, so
// the starter has no filter: each process that it starts installs one. Safe for concurrent use.
type ptraceBackend struct {
	*sigtrace.Calls
	layer *Layer

	mu       sync.Mutex
	byFilter []*listener // by SECCOMP_RET_DATA
}

func (t *ptraceBackend) start([]Rule) error {
	// A restart rebuilds containers by injected calls, which are not announced.
	ours, _ := os.Readlink(procfs.Path(procfs.Self, "ns/user")) // else every process counts as different
	tracer, calls, err := sigtrace.Intercept(func(pid int) {
		if theirs, err := os.Readlink(procfs.Path(pid, "ns/user")); theirs != ours && !errors.Is(err, fs.ErrNotExist) {
			t.layer.mixed.Store(true)
		}
	}, t.layer.cfg.Editor)
	if err != nil {
		return err
	}
	t.layer.tracer, t.Calls, t.byFilter = tracer, calls, []*listener{{answerer: calls}}
	return nil
}

// next waits for a call, and returns it with the numbers that its filter watches.
func (t *ptraceBackend) next(c *kernel.Announced) (*listener, error) {
	err := kernel.ErrGone
	for errors.Is(err, kernel.ErrGone) {
		err = t.Next(c)
	}
	i := t.Filter(c.ID)
	t.mu.Lock()
	defer t.mu.Unlock()
	if i >= len(t.byFilter) { // of the program's own filter
		i = 0
	}
	return t.byFilter[i], err
}

func (t *ptraceBackend) hasCalls() bool { return t.IsQueued() }

func (t *ptraceBackend) actionFor(n numbers) (uint32, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.IndexFunc(t.byFilter, func(l *listener) bool { return slices.Equal(l.numbers, n) })
	if i < 0 {
		i, t.byFilter = len(t.byFilter), append(t.byFilter, &listener{answerer: t.Calls, numbers: n})
	}
	return unix.SECCOMP_RET_TRACE | uint32(i), i <= unix.SECCOMP_RET_DATA //nolint:gosec // checked
}

// omits leaves out the exec calls: every new program reaches the Editor anyway, and the first one is executed before the
// tracer has attached.
func (*ptraceBackend) omits(r Rule) bool { return r.nr == unix.SYS_EXECVE || r.nr == unix.SYS_EXECVEAT }

func (t *ptraceBackend) prepareProcess() ([]unix.SockFilter, func(int) error) {
	return filter(t.layer.refilter.now.Load().base, unix.SECCOMP_RET_TRACE), t.Attach
}

func (t *ptraceBackend) heirs() []process { return heirs(t.layer.starter, false) }

// swap and take have no listeners to exchange.
func (*ptraceBackend) swap([]Rule) (bool, error)        { return true, nil }
func (*ptraceBackend) take(*filters, map[int]int) error { return nil }

// Rules announce the calls that install a seccomp filter.
func (*ptraceBackend) Rules() []Rule {
	program := IsNot(2, 0) // libraries probe with a null pointer
	return []Rule{On(unix.SYS_SECCOMP, Is(0, unix.SECCOMP_SET_MODE_FILTER), program), On(unix.SYS_PRCTL, Is(0, unix.PR_SET_SECCOMP), program)}
}

func (t *ptraceBackend) Handle(c *Call) bool {
	if c.NR != unix.SYS_SECCOMP && (c.NR != unix.SYS_PRCTL || c.Int(0) != unix.PR_SET_SECCOMP) {
		return false
	}
	t.Filters(c.Thread.ID, readFilter(c))
	c.Continue()
	return true
}

// readFilter returns the filter that a call installs, or nil.
func readFilter(c *Call) []unix.SockFilter {
	var header [2]uint64 // struct sock_fprog
	if c.ReadWords(2, header[:]) != nil {
		return nil
	}
	program := make([]unix.SockFilter, uint16(header[0])) //nolint:gosec // the rest is padding
	raw := make([]byte, len(program)*unix.SizeofSockFilter)
	if c.Read(header[1], raw) != nil {
		return nil
	}
	_, _ = binary.Decode(raw, binary.NativeEndian, program) // the sizes agree
	return program
}
